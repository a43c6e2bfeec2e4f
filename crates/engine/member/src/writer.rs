//! A writer thread: executes the disk operations of one lane in order, and reports. The snapshots'
//! thread also reads parts of snapshots, which nobody waits for either.

use std::collections::HashMap;
use std::fs::{self, File, OpenOptions};
use std::os::unix::fs::{FileExt, MetadataExt, OpenOptionsExt};
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::mpsc::Receiver;
use std::time::{Duration, Instant};
use std::{io, thread};

use synod_base::Bytes;
use synod_replica::{DiskJob, DiskJobFailure, DiskLane, ReplicaInput};
use synod_wal::{DiskOp, FileName};

use crate::core_thread::mailbox::{CoreMessage, Mailbox};
use crate::disk_job::WriterJob;
use crate::metrics::AtomicHistogram;

/// Executes jobs until no more can come, or one of the log fails.
pub(crate) fn run(mut files: DiskWriter, jobs: &Receiver<WriterJob>, mailbox: &Mailbox) {
    while let Ok(job) = jobs.recv() {
        let run_inline = job.lane() == DiskLane::Log || job.is_records_only();
        let report = match job {
            WriterJob::Execute(DiskJob { lane, ticket, ops }) => {
                let result = ops.into_iter().try_for_each(|op| match op {
                    DiskOp::Create { file, len } if lane == DiskLane::Log => {
                        create_with_retry(&mut files, file, len, mailbox)
                    }
                    op => files.execute(op),
                });
                match result {
                    Ok(()) => ReplicaInput::DiskDone { lane, ticket },
                    Err(DiskJobFailure { reason, .. }) if lane == DiskLane::Log => {
                        ReplicaInput::DiskFailed { reason }
                    }
                    Err(failure) => ReplicaInput::SnapshotFailed { ticket, failure },
                }
            }
            // A file that can't be read is no reason to stop: the replica makes another one.
            WriterJob::Read { ticket, file, offset, len } => {
                let bytes = files.read(file, offset, len);
                let bytes = bytes.inspect_err(|error| tracing::warn!(%file, %error, "no reading"));
                ReplicaInput::DiskRead { ticket, bytes: bytes.ok() }
            }
        };
        let has_failed = matches!(report, ReplicaInput::DiskFailed { .. });
        match run_inline {
            // This thread is awake, and waking another costs more than what follows.
            true => mailbox.send_inline(CoreMessage::Disk(report)),
            false => mailbox.send_to_core_thread(CoreMessage::Disk(report)),
        }
        if has_failed {
            return;
        }
    }
}

/// How long the log waits for room for its next segment, and how often it tries.
const DISK_FULL_TIMEOUT: Duration = Duration::from_secs(60);
const DISK_FULL_RETRY_DELAY: Duration = Duration::from_millis(100);

/// Makes a file of the log. While there is no room for it, nothing is lost yet, and snapshots may make
/// some. They need for that what little there is, and a file system hands it out before it says that it
/// is not enough: so it is asked first.
fn create_with_retry(
    files: &mut DiskWriter,
    file: FileName,
    len: u64,
    mailbox: &Mailbox,
) -> Result<(), DiskJobFailure> {
    let started = Instant::now();
    let mut result = files.execute(DiskOp::Create { file, len });
    while let Err(DiskJobFailure { is_full: true, reason, .. }) = &result
        && started.elapsed() < DISK_FULL_TIMEOUT
        && !mailbox.has_stopped()
    {
        mailbox.set_disk_full(Some(reason.clone()));
        mailbox.send_to_core_thread(CoreMessage::Disk(ReplicaInput::LogFull));
        thread::sleep(DISK_FULL_RETRY_DELAY);
        if synod_sys::file::has_free_space(&files.directory, len) {
            result = files.execute(DiskOp::Create { file, len });
        }
    }
    mailbox.set_disk_full(None);
    result
}

/// Bytes of a segment that are written as zeros before the log gets there. Preallocated ones are only
/// promised: the first sync of each block has the file system note, in a journal of its own, that it
/// is in use now, and that takes as long again as the sync itself.
const ZERO_AHEAD_BYTES: usize = 256 << 10;

/// The files of a data directory that this thread has open.
pub(crate) struct DiskWriter {
    directory: PathBuf,
    open: HashMap<FileName, File>,
    /// Files that lack what could not be written, and from where on. Jobs that were on their way must not finish them.
    failed: HashMap<FileName, Option<u64>>,
    syncs: Arc<AtomicHistogram>,
    /// Up to here the newest segment is written, zeros included; zero when that is not known.
    written: u64,
    /// The newest segment is one that an earlier life has written to.
    is_recovered_segment: bool,
    zeros: Vec<u8>,
}

impl DiskWriter {
    /// `syncs` is told how long each sync of a file takes.
    pub(crate) fn new(directory: PathBuf, syncs: Arc<AtomicHistogram>) -> Self {
        Self {
            directory,
            open: HashMap::new(),
            failed: HashMap::new(),
            syncs,
            written: 0,
            is_recovered_segment: true,
            zeros: vec![0; ZERO_AHEAD_BYTES],
        }
    }

    /// Executes one operation; the error names what was done to which file.
    pub(crate) fn execute(&mut self, op: DiskOp) -> Result<(), DiskJobFailure> {
        let offset = if let DiskOp::Write { offset, .. } = &op { Some(*offset) } else { None };
        let (operation, target, result) = match op {
            DiskOp::Create { file, len } => ("create", Some(file), self.create(file, len)),
            DiskOp::Remove { file } => ("remove", Some(file), self.remove(file)),
            DiskOp::Rename { from, to } => ("rename", Some(from), self.rename(from, to)),
            DiskOp::Sync { file } => ("sync", Some(file), self.sync(file)),
            DiskOp::SyncDirectory => {
                ("sync", None, synod_sys::file::sync_directory(&self.directory))
            }
            DiskOp::Write { file, offset, bytes } => {
                ("write", Some(file), self.write(file, offset, &bytes))
            }
        };
        result.map_err(|error| {
            // Later jobs fail, too; the first that did is the one to begin with again.
            let is_record = matches!(target, Some(FileName::Records { .. }));
            if let Some(file) = target {
                self.failed.entry(file).or_insert(offset.filter(|_| is_record));
            }
            // What a sync had no room for may be gone from memory, too.
            let is_lost = is_record && offset.is_none() && error.raw_os_error().is_some();
            let path = target.map_or(self.directory.clone(), |file| self.path(file));
            let reason = format!("{}: {operation} failed: {error}", path.display());
            DiskJobFailure { file: target, is_full: is_full(&error) && !is_lost, reason }
        })
    }

    fn sync(&mut self, name: FileName) -> io::Result<()> {
        let start = Instant::now();
        self.file(name)?.sync_data()?;
        self.syncs.record(start.elapsed());
        Ok(())
    }

    /// Reads a part of a file, whatever it is opened for here.
    fn read(&self, name: FileName, offset: u64, len: usize) -> io::Result<Bytes> {
        let file = File::open(self.path(name))?;
        Bytes::filled(len, |bytes| file.read_exact_at(bytes, offset))
    }

    fn write(&mut self, name: FileName, offset: u64, bytes: &[u8]) -> io::Result<()> {
        if self.failed.get(&name).is_some_and(|from| from.is_some_and(|from| offset <= from)) {
            // Records that had no room are written again.
            self.failed.remove(&name);
        }
        let is_segment = matches!(name, FileName::Segment { .. });
        if is_segment && std::mem::take(&mut self.is_recovered_segment) {
            // A sync may have failed there, and the kernel not know any more what is still to be done.
            let file = self.file(name)?;
            let metadata = file.metadata()?;
            let next_block = offset.next_multiple_of(metadata.blksize().max(1));
            synod_sys::file::reallocate_range(file, next_block, metadata.len())?;
        }
        self.file(name)?.write_all_at(bytes, offset)?;
        let end = offset + bytes.len() as u64;
        if !is_segment || end <= self.written {
            return Ok(());
        }
        // A segment is written from front to back: behind the end there is nothing to be lost.
        let file = &self.open[&name];
        let remaining = file.metadata()?.len().saturating_sub(end);
        let zeros = &self.zeros
            [..usize::try_from(remaining).unwrap_or(ZERO_AHEAD_BYTES).min(ZERO_AHEAD_BYTES)];
        file.write_all_at(zeros, end)?;
        self.written = end + zeros.len() as u64;
        Ok(())
    }

    fn create(&mut self, name: FileName, len: u64) -> io::Result<()> {
        let mut options = OpenOptions::new();
        options.write(true).create(true).truncate(true).mode(0o600);
        let file = options.open(self.path(name))?;
        synod_sys::file::preallocate(&file, len)?;
        self.failed.remove(&name);
        self.open.insert(name, file);
        Ok(())
    }

    /// A file that is gone already is fine: a crash may have come between removal and record.
    fn remove(&mut self, name: FileName) -> io::Result<()> {
        self.open.remove(&name);
        self.failed.remove(&name);
        match fs::remove_file(self.path(name)) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
            _ => Ok(()),
        }
    }

    /// A file under its final name takes the place of its predecessor, which is written no more.
    fn rename(&mut self, from: FileName, to: FileName) -> io::Result<()> {
        self.check_not_failed(from)?;
        fs::rename(self.path(from), self.path(to))?;
        let file = self.open.remove(&from);
        if let FileName::Segment { .. } = to {
            self.written = 0;
            self.is_recovered_segment = false;
            self.open.retain(|name, _| !matches!(name, FileName::Segment { .. }));
            self.open.extend(file.map(|file| (to, file)));
        }
        Ok(())
    }

    fn check_not_failed(&self, name: FileName) -> io::Result<()> {
        match self.failed.get(&name) {
            None => Ok(()),
            Some(None) => Err(io::Error::other("an earlier write failed")),
            Some(Some(_)) => {
                let kind = io::ErrorKind::StorageFull;
                Err(io::Error::new(kind, "there was no room for an earlier write"))
            }
        }
    }

    fn file(&mut self, name: FileName) -> io::Result<&File> {
        self.check_not_failed(name)?;
        if !self.open.contains_key(&name) {
            let mut options = OpenOptions::new();
            options.write(true).create(matches!(name, FileName::Records { .. })).mode(0o600);
            let file = options.open(self.path(name))?;
            self.open.insert(name, file);
        }
        Ok(&self.open[&name])
    }

    fn path(&self, name: FileName) -> PathBuf {
        self.directory.join(name.to_string())
    }
}

fn is_full(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded)
}

#[cfg(test)]
mod tests {
    use synod_base::LogIndex;

    use super::*;

    #[test]
    fn writes_zeros_only_ahead_of_log() {
        const LEN: usize = 2 * ZERO_AHEAD_BYTES + 100;
        let directory = tempfile::tempdir().unwrap();
        let file = FileName::Segment { sequence: 1, first: LogIndex::new(1) };
        let path = directory.path().join(file.to_string());
        let mut expected = vec![b'?'; LEN];
        fs::write(&path, &expected).unwrap();
        let mut files = DiskWriter::new(directory.path().to_owned(), Arc::default());
        files.is_recovered_segment = false;
        // Where a write begins and ends, and where the zeros behind it end.
        for (start, end, zeros) in [
            (50, 60, 60 + ZERO_AHEAD_BYTES),
            (60, 80, 60 + ZERO_AHEAD_BYTES),
            (80, 80 + ZERO_AHEAD_BYTES, 80 + 2 * ZERO_AHEAD_BYTES),
            (80 + ZERO_AHEAD_BYTES, 90 + 2 * ZERO_AHEAD_BYTES, LEN),
        ] {
            let bytes = vec![b'x'; end - start];
            files.execute(DiskOp::Write { file, offset: start as u64, bytes }).unwrap();
            expected[start..end].fill(b'x');
            expected[end..zeros].fill(0);
            assert!(fs::read(&path).unwrap() == expected, "after the write to {end}");
        }
    }
}

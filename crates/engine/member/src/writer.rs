//! A writer thread, which executes the disk operations of one lane (log or snapshot) in order and
//! reports their results. The snapshot writer also serves file reads, which are not
//! latency-critical.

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

/// Executes jobs until the channel closes or a log job fails.
pub(crate) fn run(mut writer: DiskWriter, jobs: &Receiver<WriterJob>, mailbox: &Mailbox) {
    while let Ok(job) = jobs.recv() {
        let run_inline = job.lane() == DiskLane::Log || job.is_records_only();
        let completion = match job {
            WriterJob::Execute(DiskJob { lane, ticket, ops }) => {
                let result = ops.into_iter().try_for_each(|op| match op {
                    DiskOp::Create { file, len } if lane == DiskLane::Log => {
                        create_with_retry(&mut writer, file, len, mailbox)
                    }
                    op => writer.execute(op),
                });
                match result {
                    Ok(()) => ReplicaInput::DiskDone { lane, ticket },
                    Err(DiskJobFailure { reason, .. }) if lane == DiskLane::Log => {
                        ReplicaInput::DiskFailed { reason }
                    }
                    Err(failure) => ReplicaInput::SnapshotFailed { ticket, failure },
                }
            }
            // A failed read is not fatal: the replica writes a new file.
            WriterJob::Read { ticket, file, offset, len } => {
                let bytes = writer.read(file, offset, len);
                let bytes = bytes
                    .inspect_err(|error| tracing::warn!(%file, %error, "failed to read a file"));
                ReplicaInput::DiskRead { ticket, bytes: bytes.ok() }
            }
        };
        let has_failed = matches!(completion, ReplicaInput::DiskFailed { .. });
        match run_inline {
            // Processing the result here is cheaper than waking the core thread.
            true => mailbox.send_inline(CoreMessage::Disk(completion)),
            false => mailbox.send_to_core_thread(CoreMessage::Disk(completion)),
        }
        if has_failed {
            return;
        }
    }
}

/// The longest that the log waits for disk space for its next segment.
const DISK_FULL_TIMEOUT: Duration = Duration::from_secs(60);
const DISK_FULL_RETRY_DELAY: Duration = Duration::from_millis(100);

/// Creates a log file, retrying while the disk is full. No data is lost yet, and a snapshot may
/// free space.
///
/// That snapshot needs the remaining space, which a failing allocation would consume. Each retry
/// therefore checks the free space first.
fn create_with_retry(
    writer: &mut DiskWriter,
    file: FileName,
    len: u64,
    mailbox: &Mailbox,
) -> Result<(), DiskJobFailure> {
    let started = Instant::now();
    let mut result = writer.execute(DiskOp::Create { file, len });
    while let Err(DiskJobFailure { is_full: true, reason, .. }) = &result
        && started.elapsed() < DISK_FULL_TIMEOUT
        && !mailbox.has_stopped()
    {
        mailbox.set_disk_full(Some(reason.clone()));
        mailbox.send_to_core_thread(CoreMessage::Disk(ReplicaInput::LogFull));
        thread::sleep(DISK_FULL_RETRY_DELAY);
        if synod_sys::file::has_free_space(&writer.directory, len) {
            result = writer.execute(DiskOp::Create { file, len });
        }
    }
    mailbox.set_disk_full(None);
    result
}

/// The number of zero bytes written ahead of the log's end. A preallocated block is only reserved:
/// its first sync also commits to the file system's journal, which doubles the latency.
const ZERO_AHEAD_BYTES: usize = 256 << 10;

/// Executes disk operations in a data directory, and caches the open files.
pub(crate) struct DiskWriter {
    directory: PathBuf,
    open_files: HashMap<FileName, File>,
    /// Files with a failed operation, and for a record file the offset of the failed write. Jobs
    /// that are already queued must not complete these files.
    failed_files: HashMap<FileName, Option<u64>>,
    sync_durations: Arc<AtomicHistogram>,
    /// The written length of the newest segment, including zeros, or 0 if it is unknown.
    segment_written_len: u64,
    /// Whether the newest segment was left by a previous process.
    is_recovered_segment: bool,
    zeros: Vec<u8>,
}

impl DiskWriter {
    /// Creates a writer that records the duration of each file sync in `sync_durations`.
    pub(crate) fn new(directory: PathBuf, sync_durations: Arc<AtomicHistogram>) -> Self {
        Self {
            directory,
            open_files: HashMap::new(),
            failed_files: HashMap::new(),
            sync_durations,
            segment_written_len: 0,
            is_recovered_segment: true,
            zeros: vec![0; ZERO_AHEAD_BYTES],
        }
    }

    /// Executes one operation. An error names the operation and the file.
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
            // Later jobs fail too. Keep the first failed offset, where the rewrite must start.
            let is_record = matches!(target, Some(FileName::Records { .. }));
            if let Some(file) = target {
                self.failed_files.entry(file).or_insert(offset.filter(|_| is_record));
            }
            // After a failed sync, the data may also be gone from the page cache. Do not report
            // that as a full disk, which would be retried.
            let is_lost = is_record && offset.is_none() && error.raw_os_error().is_some();
            let path = target.map_or(self.directory.clone(), |file| self.path(file));
            let reason = format!("{}: {operation} failed: {error}", path.display());
            DiskJobFailure { file: target, is_full: is_disk_full(&error) && !is_lost, reason }
        })
    }

    fn sync(&mut self, name: FileName) -> io::Result<()> {
        let start = Instant::now();
        self.get_or_open(name)?.sync_data()?;
        self.sync_durations.record(start.elapsed());
        Ok(())
    }

    /// Reads a byte range through a separate handle, because the cached ones are write-only.
    fn read(&self, name: FileName, offset: u64, len: usize) -> io::Result<Bytes> {
        let file = File::open(self.path(name))?;
        Bytes::filled(len, |bytes| file.read_exact_at(bytes, offset))
    }

    fn write(&mut self, name: FileName, offset: u64, bytes: &[u8]) -> io::Result<()> {
        if self.failed_files.get(&name).is_some_and(|from| from.is_some_and(|from| offset <= from))
        {
            // This write retries the records that failed on a full disk.
            self.failed_files.remove(&name);
        }
        let is_segment = matches!(name, FileName::Segment { .. });
        if is_segment && std::mem::take(&mut self.is_recovered_segment) {
            // Reallocate the rest of the segment: if a sync failed in the previous process, the
            // kernel may have lost track of the unwritten blocks.
            let file = self.get_or_open(name)?;
            let metadata = file.metadata()?;
            let next_block = offset.next_multiple_of(metadata.blksize().max(1));
            synod_sys::file::reallocate_range(file, next_block, metadata.len())?;
        }
        self.get_or_open(name)?.write_all_at(bytes, offset)?;
        let end = offset + bytes.len() as u64;
        if !is_segment || end <= self.segment_written_len {
            return Ok(());
        }
        // A segment is written sequentially, so zeros after `end` overwrite no data.
        let file = &self.open_files[&name];
        let remaining = file.metadata()?.len().saturating_sub(end);
        let zeros = &self.zeros
            [..usize::try_from(remaining).unwrap_or(ZERO_AHEAD_BYTES).min(ZERO_AHEAD_BYTES)];
        file.write_all_at(zeros, end)?;
        self.segment_written_len = end + zeros.len() as u64;
        Ok(())
    }

    fn create(&mut self, name: FileName, len: u64) -> io::Result<()> {
        let mut options = OpenOptions::new();
        options.write(true).create(true).truncate(true).mode(0o600);
        let file = options.open(self.path(name))?;
        synod_sys::file::preallocate(&file, len)?;
        self.failed_files.remove(&name);
        self.open_files.insert(name, file);
        Ok(())
    }

    /// Removes a file. A missing file is not an error: a crash may have happened before its removal
    /// was recorded.
    fn remove(&mut self, name: FileName) -> io::Result<()> {
        self.open_files.remove(&name);
        self.failed_files.remove(&name);
        match fs::remove_file(self.path(name)) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
            _ => Ok(()),
        }
    }

    /// Renames a file. A new segment closes the previous one, which is never written again.
    fn rename(&mut self, from: FileName, to: FileName) -> io::Result<()> {
        self.check_not_failed(from)?;
        fs::rename(self.path(from), self.path(to))?;
        let file = self.open_files.remove(&from);
        if let FileName::Segment { .. } = to {
            self.segment_written_len = 0;
            self.is_recovered_segment = false;
            self.open_files.retain(|name, _| !matches!(name, FileName::Segment { .. }));
            self.open_files.extend(file.map(|file| (to, file)));
        }
        Ok(())
    }

    fn check_not_failed(&self, name: FileName) -> io::Result<()> {
        match self.failed_files.get(&name) {
            None => Ok(()),
            Some(None) => Err(io::Error::other("an earlier write failed")),
            Some(Some(_)) => {
                let kind = io::ErrorKind::StorageFull;
                Err(io::Error::new(kind, "an earlier write failed because the disk was full"))
            }
        }
    }

    fn get_or_open(&mut self, name: FileName) -> io::Result<&File> {
        self.check_not_failed(name)?;
        if !self.open_files.contains_key(&name) {
            let mut options = OpenOptions::new();
            options.write(true).create(matches!(name, FileName::Records { .. })).mode(0o600);
            let file = options.open(self.path(name))?;
            self.open_files.insert(name, file);
        }
        Ok(&self.open_files[&name])
    }

    fn path(&self, name: FileName) -> PathBuf {
        self.directory.join(name.to_string())
    }
}

fn is_disk_full(error: &io::Error) -> bool {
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
        let mut writer = DiskWriter::new(directory.path().to_owned(), Arc::default());
        writer.is_recovered_segment = false;
        // Each case is a write's start and end, and the end of the zeros after it.
        for (start, end, zeros) in [
            (50, 60, 60 + ZERO_AHEAD_BYTES),
            (60, 80, 60 + ZERO_AHEAD_BYTES),
            (80, 80 + ZERO_AHEAD_BYTES, 80 + 2 * ZERO_AHEAD_BYTES),
            (80 + ZERO_AHEAD_BYTES, 90 + 2 * ZERO_AHEAD_BYTES, LEN),
        ] {
            let bytes = vec![b'x'; end - start];
            writer.execute(DiskOp::Write { file, offset: start as u64, bytes }).unwrap();
            expected[start..end].fill(b'x');
            expected[end..zeros].fill(0);
            assert!(fs::read(&path).unwrap() == expected, "after the write to {end}");
        }
    }
}

//! Detects and repairs corrupt record files.
//!
//! The files are a member's only copy of older records: their log entries are gone, and snapshots
//! only list the files. Full files are therefore verified in chunks after each startup, and again
//! after a failed read. A corrupt file is fetched from another member, whose copy is identical.
//!
//! Startup may also find an active file corrupt or missing. No entry is applied until it is
//! repaired, because new records would be appended after the missing ones.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec;
use alloc::vec::Vec;
use core::time::Duration;

use synod_base::{Bytes, MemberId, Ticket, Time, mark};
use synod_wal::{DiskOp, FileName};

use crate::notice::{MachineNotice, RecordFileLocation};
use crate::options::MachineOptions;
use crate::outbox::MachineOutbox;
use crate::receive::SnapshotReceiver;
use crate::records::{ActiveIndexes, RecordFile, RecordFileVerifier, RecordStore};
use crate::retained::RetainedSnapshots;
use crate::state::MachineState;
use crate::suspect_files::{RecordFileKey, SuspectFiles};
use crate::warning::MachineWarning;

/// Delay between chunks, which leaves disk bandwidth for other work.
const READ_DELAY: Duration = Duration::from_millis(10);

/// Timeout for fetching one chunk from another member.
const FETCH_TIMEOUT: Duration = Duration::from_secs(1);

const READ_CHUNK_BYTES: u64 = 256 << 10;

/// The progress of verification and repair.
#[derive(Debug, Default)]
pub(crate) struct RecordRepairs {
    suspects: SuspectFiles,
    /// Corrupt active files, which block applying entries.
    blocking_files: BTreeSet<RecordFileKey>,
    current: Option<RepairRead>,
    due: Option<Time>,
    /// Number of fetches started, used to rotate through the peers.
    attempts: usize,
    /// Disk reads in flight for other members.
    peer_reads: BTreeMap<Ticket, (MemberId, RecordFileLocation)>,
}

/// A file that is being verified or fetched.
#[derive(Debug)]
struct RepairRead {
    expected: RecordFile,
    verifier: RecordFileVerifier,
    /// Bytes that were read.
    offset: u64,
    source: RepairSource,
    /// The writes that recreate the file.
    ops: Vec<DiskOp>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum RepairSource {
    /// The local disk, with a read in flight.
    Disk(Ticket),
    Member(MemberId),
    /// The local disk, between two reads.
    DiskIdle,
}

impl RepairRead {
    fn new(expected: RecordFile, source: RepairSource) -> Self {
        let mut verifier = RecordFileVerifier::new(vec![expected]);
        verifier.skip_local_bytes(&RecordStore::default());
        Self { expected, verifier, offset: 0, source, ops: Vec::new() }
    }

    fn remaining(&self) -> u64 {
        self.expected.len - self.offset
    }

    /// Consumes the next bytes. Returns whether they are valid.
    fn push(&mut self, bytes: &[u8]) -> bool {
        let remaining = usize::try_from(self.remaining()).unwrap_or(usize::MAX);
        let bytes = &bytes[..bytes.len().min(remaining)];
        self.offset += bytes.len() as u64;
        match self.verifier.push(bytes) {
            Ok(write) if !bytes.is_empty() => {
                if let RepairSource::Member(_) = self.source {
                    self.ops.push(write);
                }
                true
            }
            _ => false,
        }
    }
}

impl RecordRepairs {
    /// Queues all full files for verification. Active files in `corrupt` must be repaired before
    /// any entry is applied.
    pub(crate) fn new(files: &[RecordFile], corrupt: &[RecordFile]) -> Self {
        let mut suspects = SuspectFiles::default();
        suspects.add(files.iter().filter(|file| file.is_full()).map(RecordFile::key));
        let blocking_files =
            corrupt.iter().filter(|file| !file.is_full()).map(RecordFile::key).collect();
        Self { suspects, blocking_files, ..Self::default() }
    }

    pub(crate) fn next_timeout(&self) -> Option<Time> {
        self.due
    }

    pub(crate) fn suspects_mut(&mut self) -> &mut SuspectFiles {
        &mut self.suspects
    }

    /// Returns whether an active file awaits repair.
    pub(crate) fn is_awaiting(&self) -> bool {
        !self.blocking_files.is_empty()
    }

    /// Cancels the current repair after a snapshot has replaced the state.
    pub(crate) fn on_replaced(&mut self) {
        self.blocking_files.clear();
        self.current = None;
        self.due = None;
    }

    /// Returns whether no file is in progress or queued.
    pub(crate) fn is_done(&self, records: &RecordStore) -> bool {
        self.current.is_none() && self.next(records).is_none()
    }

    /// Schedules the next file, if none is in progress.
    pub(crate) fn schedule(&mut self, now: Time, records: &RecordStore) {
        if self.due.is_none() && self.current.is_none() && self.next(records).is_some() {
            self.due = Some(now);
        }
    }

    /// Returns the next file to process, and whether it blocks applying entries.
    fn next(&self, records: &RecordStore) -> Option<(RecordFileKey, bool)> {
        let blocking = self.blocking_files.first().map(|key| (*key, true));
        blocking.or_else(|| records.first_full(self.suspects.pending()).map(|key| (key, false)))
    }
}

/// Verifies record files, and exchanges them with other members.
pub(crate) struct RecordRepairer<'a, M> {
    pub(crate) repairs: &'a mut RecordRepairs,
    pub(crate) options: &'a MachineOptions,
    pub(crate) member: MemberId,
    pub(crate) state: &'a mut MachineState,
    pub(crate) receiver: &'a mut SnapshotReceiver,
    pub(crate) retained_snapshots: &'a RetainedSnapshots,
    pub(crate) out: &'a mut MachineOutbox<M>,
}

impl<M> RecordRepairer<'_, M> {
    pub(crate) fn on_timeout(&mut self, now: Time) {
        if self.repairs.due.take_if(|due| *due <= now).is_none() {
            return;
        }
        match self.repairs.current.take() {
            Some(read) if read.source == RepairSource::DiskIdle => self.read_local(read),
            Some(read) => self.fetch_from_peer(now, &read.expected),
            None => {
                let Some((key, is_blocking)) = self.repairs.next(&self.state.records) else {
                    return;
                };
                self.repairs.suspects.remove(key);
                let Some(file) = self.state.records.file(key).copied() else { return };
                match is_blocking {
                    true => self.fetch_from_peer(now, &file),
                    false => self.read_local(RepairRead::new(file, RepairSource::DiskIdle)),
                }
            }
        }
    }

    fn read_local(&mut self, read: RepairRead) {
        let len = usize::try_from(read.remaining().min(READ_CHUNK_BYTES)).expect("a part is short");
        let ticket = self.out.read_disk(read.expected.name(), read.offset, len);
        self.repairs.current = Some(RepairRead { source: RepairSource::Disk(ticket), ..read });
    }

    /// Handles a finished disk read. Returns `false` if the ticket belongs to another component.
    pub(crate) fn on_read(&mut self, now: Time, ticket: Ticket, bytes: Option<&Bytes>) -> bool {
        if let Some((to, location)) = self.repairs.peer_reads.remove(&ticket) {
            if let Some(bytes) = bytes.cloned() {
                self.out.notify(MachineNotice::RecordsRead { to, location, bytes });
            }
            return true;
        }
        let is_match = |read: &mut RepairRead| read.source == RepairSource::Disk(ticket);
        let Some(mut read) = self.repairs.current.take_if(is_match) else { return false };
        if !bytes.is_some_and(|bytes| read.push(bytes)) {
            mark!(ReplicaRecordsDamaged);
            self.fetch_from_peer(now, &read.expected);
        } else {
            self.repairs.due = Some(now + READ_DELAY);
            let is_complete = read.remaining() == 0;
            self.repairs.current =
                (!is_complete).then_some(RepairRead { source: RepairSource::DiskIdle, ..read });
        }
        true
    }

    /// Fetches a whole file from the next peer.
    fn fetch_from_peer(&mut self, now: Time, file: &RecordFile) {
        // Retention may have dropped the file meanwhile.
        let Some(file) = self.state.records.file(file.key()).copied() else { return };
        self.state.records.mark_corrupt(file.key());
        let peers = self.state.membership.members().filter(|member| *member != self.member);
        let peers: Vec<MemberId> = peers.collect();
        let Some(to) = peers.get(self.repairs.attempts % peers.len().max(1)) else {
            self.repairs.suspects.mark_lost(file.key());
            let (file, first, last) = (file.name(), file.key().1, file.last());
            return self.out.warn(MachineWarning::RecordsLost { file, first, last });
        };
        self.repairs.attempts += 1;
        self.request_chunk(now, *to, RepairRead::new(file, RepairSource::Member(*to)));
    }

    fn request_chunk(&mut self, now: Time, to: MemberId, read: RepairRead) {
        let ((keyspace, first), offset) = (read.expected.key(), read.offset);
        self.out.notify(MachineNotice::RecordsWanted {
            to,
            location: RecordFileLocation { keyspace, first, offset },
        });
        self.repairs.current = Some(read);
        self.repairs.due = Some(now + FETCH_TIMEOUT);
    }

    /// Handles another member's request for a chunk.
    pub(crate) fn on_records_wanted(&mut self, from: MemberId, location: RecordFileLocation) {
        let RecordFileLocation { keyspace, first, offset } = location;
        let key = (keyspace, first);
        let oldest = self.state.keyspaces.oldest_record(keyspace).unwrap_or_default();
        if self.state.records.file(key).is_none() && first < oldest {
            // An empty reply means that retention has dropped the file.
            let bytes = Bytes::default();
            return self.out.notify(MachineNotice::RecordsRead { to: from, location, bytes });
        }
        let remaining = self.state.records.written_len(key).saturating_sub(offset);
        let len = remaining.min(self.options.snapshot_chunk_bytes as u64);
        if let Some(len) = usize::try_from(len).ok().filter(|len| *len > 0) {
            let ticket = self.out.read_disk(FileName::Records { keyspace, first }, offset, len);
            self.repairs.peer_reads.insert(ticket, (from, location));
        }
    }

    /// Handles a chunk from another member.
    pub(crate) fn on_records_sent(
        &mut self,
        now: Time,
        from: MemberId,
        location: RecordFileLocation,
        bytes: &Bytes,
    ) {
        let (key, offset) = ((location.keyspace, location.first), location.offset);
        let is_match = |read: &mut RepairRead| {
            let RepairRead { expected, offset: read_offset, source, .. } = read;
            (expected.key(), *read_offset, *source) == (key, offset, RepairSource::Member(from))
        };
        let Some(mut read) = self.repairs.current.take_if(is_match) else { return };
        if bytes.is_empty() {
            // The peer has dropped the file, so a later entry will drop it here too. Its missing
            // records are not needed until then.
            self.repairs.due = Some(now + READ_DELAY);
            self.unblock(key, ActiveIndexes::new());
        } else if !read.push(bytes) {
            // The peer's copy is corrupt too. Try the next peer after the timeout.
            self.repairs.current = Some(read);
        } else if read.remaining() > 0 {
            self.request_chunk(now, from, read);
        } else {
            self.repairs.due = Some(now + FETCH_TIMEOUT);
            self.replace_file(now, read);
        }
    }

    /// Replaces the corrupt file as a whole, because a disk may reject partial writes to an
    /// unreadable page.
    fn replace_file(&mut self, now: Time, read: RepairRead) {
        let (key, file) = (read.expected.key(), read.expected.name());
        if self.state.records.file(key).is_none() {
            return;
        }
        if self.receiver.is_receiving() {
            // The incoming snapshot may have written to this file.
            self.receiver.reject_until(now, self.retained_snapshots, self.out);
        }
        mark!(ReplicaRecordsRepaired);
        let mut ops = vec![DiskOp::Remove { file }];
        ops.extend(read.ops);
        ops.extend([DiskOp::Sync { file }, DiskOp::SyncDirectory]);
        self.out.send_job(ops);
        self.out.warn(MachineWarning::RecordsRepaired { file });
        self.state.records.mark_repaired(key);
        // Verify the new file by reading it back.
        self.repairs.suspects.add([key]);
        self.unblock(key, read.verifier.into_indexes());
    }

    /// Lets entries be applied again, unless there are other files to wait for.
    fn unblock(&mut self, key: RecordFileKey, indexes: ActiveIndexes) {
        self.state.records.add_indexes(indexes);
        if self.repairs.blocking_files.remove(&key) && self.repairs.blocking_files.is_empty() {
            self.out.notify(MachineNotice::RecordsArrived);
        }
    }
}

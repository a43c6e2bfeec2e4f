//! Files of records that the disk has damaged.
//!
//! Of older records a member has nothing but its files: the log before them is gone, and snapshots only name them. So
//! after each start the full files are read once, a part at a time, and again those that somebody could not read. A
//! damaged one comes from another member, where it is the same.
//!
//! What the start itself finds damaged or missing may be a file that still grows. Then nothing is applied until it is
//! there again: the next records go behind those that it lacks.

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

/// The pause after a part was read: others want the disk, too.
const READ_DELAY: Duration = Duration::from_millis(10);

/// How long another member may take to send a part.
const FETCH_TIMEOUT: Duration = Duration::from_secs(1);

/// Bytes read at a time.
const READ_CHUNK_BYTES: u64 = 256 << 10;

/// What is to be read and repaired.
#[derive(Debug, Default)]
pub(crate) struct RecordRepairs {
    suspects: SuspectFiles,
    /// Files without which nothing can be applied.
    awaited: BTreeSet<RecordFileKey>,
    current: Option<RepairRead>,
    due: Option<Time>,
    /// Counts the members that were asked.
    attempts: usize,
    /// Parts that are read for others.
    peer_reads: BTreeMap<Ticket, (MemberId, RecordFileLocation)>,
}

/// A file that is being read.
#[derive(Debug)]
struct RepairRead {
    expected: RecordFile,
    verifier: RecordFileVerifier,
    /// Bytes that were read.
    offset: u64,
    source: RepairSource,
    /// What makes it anew.
    ops: Vec<DiskOp>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum RepairSource {
    /// The own disk, which was asked for the next part.
    Disk(Ticket),
    Member(MemberId),
    /// The own disk, after a pause.
    DiskIdle,
}

impl RepairRead {
    fn new(expected: RecordFile, from: RepairSource) -> Self {
        let mut verifier = RecordFileVerifier::new(vec![expected]);
        verifier.skip(&RecordStore::default());
        Self { expected, verifier, offset: 0, source: from, ops: Vec::new() }
    }

    fn remaining(&self) -> u64 {
        self.expected.len - self.offset
    }

    /// Takes the next bytes. Answers whether they are what they should be.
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
    /// All full files are to be read. Those that still grow and are `damaged` have to be there before anything is
    /// applied.
    pub(crate) fn new(files: &[RecordFile], corrupt: &[RecordFile]) -> Self {
        let mut suspects = SuspectFiles::default();
        suspects.add(files.iter().filter(|file| file.is_full()).map(RecordFile::key));
        let awaited = corrupt.iter().filter(|file| !file.is_full()).map(RecordFile::key).collect();
        Self { suspects, awaited, ..Self::default() }
    }

    pub(crate) fn next_timeout(&self) -> Option<Time> {
        self.due
    }

    pub(crate) fn suspects_mut(&mut self) -> &mut SuspectFiles {
        &mut self.suspects
    }

    /// Whether a damaged file is awaited that entries would be written to.
    pub(crate) fn is_awaiting(&self) -> bool {
        !self.awaited.is_empty()
    }

    /// Another state has taken the place of the one that lacked something.
    pub(crate) fn on_replaced(&mut self) {
        self.awaited.clear();
        self.current = None;
        self.due = None;
    }

    /// Whether no file is being read, and none is to be.
    pub(crate) fn is_done(&self, records: &RecordStore) -> bool {
        self.current.is_none() && self.next(records).is_none()
    }

    /// Begins with the next file, if none is being read.
    pub(crate) fn schedule(&mut self, now: Time, records: &RecordStore) {
        if self.due.is_none() && self.current.is_none() && self.next(records).is_some() {
            self.due = Some(now);
        }
    }

    /// The file to look at next, and whether nothing is applied before it is there.
    fn next(&self, records: &RecordStore) -> Option<(RecordFileKey, bool)> {
        let awaited = self.awaited.first().map(|key| (*key, true));
        awaited.or_else(|| records.first_full(self.suspects.pending()).map(|key| (key, false)))
    }
}

/// Reads files of records, and exchanges them with other members.
pub(crate) struct RecordRepairer<'a, M> {
    pub(crate) repairs: &'a mut RecordRepairs,
    pub(crate) options: &'a MachineOptions,
    pub(crate) member: MemberId,
    pub(crate) state: &'a mut MachineState,
    pub(crate) receiver: &'a mut SnapshotReceiver,
    pub(crate) retained: &'a RetainedSnapshots,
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
                let Some((key, is_awaited)) = self.repairs.next(&self.state.records) else {
                    return;
                };
                self.repairs.suspects.remove(key);
                let Some(file) = self.state.records.file(key).copied() else { return };
                match is_awaited {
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

    /// Takes what the disk has read, if it was for this; answers whether it was.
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

    /// Has another member send a file, from the beginning.
    fn fetch_from_peer(&mut self, now: Time, file: &RecordFile) {
        // It may have gone meanwhile.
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

    /// Another member lacks what a file has from this place on.
    pub(crate) fn on_records_wanted(&mut self, from: MemberId, location: RecordFileLocation) {
        let RecordFileLocation { keyspace, first, offset } = location;
        let key = (keyspace, first);
        let oldest = self.state.keyspaces.oldest_record(keyspace).unwrap_or_default();
        if self.state.records.file(key).is_none() && first < oldest {
            // It is kept no longer.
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

    /// Another member sends what was asked for.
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
            // An entry to come says that it goes here, too. Until then nobody misses what it lacks.
            self.repairs.due = Some(now + READ_DELAY);
            self.unblock(key, ActiveIndexes::new());
        } else if !read.push(bytes) {
            // It is damaged there, too. Another one is asked when this one's time is over.
            self.repairs.current = Some(read);
        } else if read.remaining() > 0 {
            self.request_chunk(now, from, read);
        } else {
            self.repairs.due = Some(now + FETCH_TIMEOUT);
            self.replace_file(now, read);
        }
    }

    /// A file is there again: it takes the place of the damaged one as a whole, since a disk may refuse to write within
    /// a page that it can't read.
    fn replace_file(&mut self, now: Time, read: RepairRead) {
        let (key, file) = (read.expected.key(), read.expected.name());
        if self.state.records.file(key).is_none() {
            return;
        }
        if self.receiver.is_receiving() {
            // It may have written to this file.
            self.receiver.reject_until(now, self.retained, self.out);
        }
        mark!(ReplicaRecordsRepaired);
        let mut ops = vec![DiskOp::Remove { file }];
        ops.extend(read.ops);
        ops.extend([DiskOp::Sync { file }, DiskOp::SyncDirectory]);
        self.out.send_job(ops);
        self.out.warn(MachineWarning::RecordsRepaired { file });
        self.state.records.mark_repaired(key);
        // Whether the disk has taken it, only reading tells.
        self.repairs.suspects.add([key]);
        self.unblock(key, read.verifier.into_indexes());
    }

    /// Lets entries be applied again, unless there are other files to wait for.
    fn unblock(&mut self, key: RecordFileKey, indexes: ActiveIndexes) {
        self.state.records.add_indexes(indexes);
        if self.repairs.awaited.remove(&key) && self.repairs.awaited.is_empty() {
            self.out.notify(MachineNotice::RecordsArrived);
        }
    }
}

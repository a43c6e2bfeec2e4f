//! The row of files of each keyspace, and what is on its way into them.

use alloc::collections::{BTreeMap, BTreeSet, VecDeque};
use alloc::sync::Arc;
use alloc::vec::Vec;

use synod_base::{Encode, KeyspaceId, LogPosition, Position, Ticket, mark};
use synod_keyspace::StoredRecord;
use synod_wal::{DiskOp, FileName, FrameCodec, FrameHeader, FrameKind};

use super::file::{ActiveIndexes, RecordFile};
use super::index::MemoryIndex;
use super::part::RecordReadError;
use super::tail::RecordTail;
use crate::options::MachineOptions;

/// The files of a member, and what is to be written to them.
#[derive(Clone, Debug, Default)]
pub(crate) struct RecordStore {
    /// In the order of their records. Only the last of a keyspace still grows.
    files: BTreeMap<(KeyspaceId, Position), RecordFile>,
    /// What those have whose index is not written yet.
    indexes: BTreeMap<(KeyspaceId, Position), MemoryIndex>,
    /// Those of them that are full since the last job.
    closed: Vec<(KeyspaceId, Position)>,
    /// The newest ones of each keyspace.
    tails: BTreeMap<KeyspaceId, RecordTail>,
    pub(super) unwritten: Vec<DiskOp>,
    /// The last record of each keyspace that has new ones since that was asked last.
    unannounced: BTreeMap<KeyspaceId, Position>,
    /// The same since the last job.
    unsent: BTreeMap<KeyspaceId, Position>,
    /// The first job that the disk had no room for.
    stalled: Option<Ticket>,
    /// The job on its way that does it again.
    retrying: Option<Ticket>,
    /// Files of which the disk has lost something.
    corrupt: BTreeSet<(KeyspaceId, Position)>,
    /// Files whose records are kept no longer.
    retired: Vec<(KeyspaceId, Position)>,
    /// What each job on its way writes.
    in_flight: VecDeque<(Ticket, RecordWriteJob)>,
}

/// What a job writes.
#[derive(Clone, Debug)]
struct RecordWriteJob {
    /// The last record of each keyspace that has new ones.
    last_positions: BTreeMap<KeyspaceId, Position>,
    /// Files whose index is written by it.
    closed: Vec<(KeyspaceId, Position)>,
    /// What it does, should it be done again.
    ops: Vec<DiskOp>,
}

impl RecordStore {
    /// Goes on from the files of a snapshot. `contents` is what those have that still grow.
    pub(crate) fn new(files: &[RecordFile], indexes: ActiveIndexes) -> Self {
        let files = files.iter().map(|file| ((file.keyspace, file.first), *file)).collect();
        Self { files, indexes, ..Self::default() }
    }

    pub(crate) fn files(&self) -> Vec<RecordFile> {
        self.files.values().copied().collect()
    }

    /// What the files lack, for who takes the state elsewhere and writes nothing here.
    pub(crate) fn into_unwritten(self) -> Vec<DiskOp> {
        self.unwritten
    }

    /// Those that still grow.
    pub(crate) fn active_files(files: &[RecordFile]) -> impl Iterator<Item = &RecordFile> {
        let is_last = |(index, file): &(usize, &RecordFile)| {
            files.get(index + 1).is_none_or(|next| next.keyspace != file.keyspace)
        };
        files.iter().enumerate().filter(is_last).map(|(_, file)| file)
    }

    /// The files of a keyspace, the oldest first.
    pub(crate) fn keyspace_files(&self, keyspace: KeyspaceId) -> impl Iterator<Item = &RecordFile> {
        self.files
            .range((keyspace, Position::ZERO)..)
            .map(|(_, file)| file)
            .take_while(move |file| file.keyspace == keyspace)
    }

    /// The files whose records are all before `below` are needed no more but for snapshots.
    pub(crate) fn retire(&mut self, keyspace: KeyspaceId, below: Position) {
        let oldest = self.files.range(..=(keyspace, below)).next_back().map(|(key, _)| *key);
        let is_obsolete = |key: &(KeyspaceId, Position)| key.0 == keyspace && Some(*key) < oldest;
        let obsolete: Vec<_> = self.files.keys().copied().filter(is_obsolete).collect();
        for key in &obsolete {
            self.files.remove(key);
        }
        self.retired.extend(obsolete);
    }

    /// Files that were found, or belonged to an earlier state, and are no part of this one. Those that are newer will
    /// be written again.
    pub(crate) fn retire_older(&mut self, found: impl Iterator<Item = (KeyspaceId, Position)>) {
        let is_obsolete = |key: &(KeyspaceId, Position)| {
            let oldest = self.keyspace_files(key.0).next();
            oldest.is_some_and(|oldest| key.1 < oldest.first)
        };
        let obsolete: Vec<_> = found.filter(is_obsolete).collect();
        self.retired.extend(obsolete);
    }

    pub(crate) fn has_retired(&self) -> bool {
        !self.retired.is_empty()
    }

    /// The retired files that are not among the ones `needed`.
    pub(crate) fn take_retired(&mut self, needed: &[RecordFile]) -> Vec<FileName> {
        let is_needed = |key: &(KeyspaceId, Position)| needed.iter().any(|file| file.key() == *key);
        let (retired, obsolete): (Vec<_>, Vec<_>) =
            core::mem::take(&mut self.retired).into_iter().partition(is_needed);
        self.retired = retired;
        let name = |(keyspace, first)| FileName::Records { keyspace, first };
        let obsolete: Vec<FileName> = obsolete.into_iter().map(name).collect();
        // What is still to be written would bring them back.
        let job = self.in_flight.iter_mut().map(|(_, job)| &mut job.ops);
        for ops in job.chain([&mut self.unwritten]) {
            ops.retain(|op| match op {
                DiskOp::Sync { file } | DiskOp::Write { file, .. } => !obsolete.contains(file),
                _ => true,
            });
        }
        obsolete
    }

    /// All files, for who takes over from this state.
    pub(crate) fn into_keys(self) -> impl Iterator<Item = (KeyspaceId, Position)> {
        self.files.into_keys().chain(self.retired)
    }

    pub(crate) fn file(&self, key: (KeyspaceId, Position)) -> Option<&RecordFile> {
        self.files.get(&key)
    }

    /// How much of a file is on disk, as far as is known.
    pub(crate) fn written_len(&self, key: (KeyspaceId, Position)) -> u64 {
        let Some(file) = self.file(key) else { return 0 };
        let job = self.in_flight.iter().flat_map(|(_, job)| &job.ops);
        let unwritten = job.chain(&self.unwritten).filter_map(|op| match op {
            DiskOp::Write { file: other_file, offset, .. } if *other_file == file.name() => {
                Some(*offset)
            }
            _ => None,
        });
        unwritten.min().unwrap_or(file.len)
    }

    pub(super) fn intact_copy(&self, file: &RecordFile) -> Option<&RecordFile> {
        self.file(file.key()).filter(|local| !self.corrupt.contains(&local.key()))
    }

    /// The first of these that is full, and is on disk as a whole.
    pub(crate) fn first_full(
        &self,
        keys: &BTreeSet<(KeyspaceId, Position)>,
    ) -> Option<(KeyspaceId, Position)> {
        let is_on_disk = |key: &&(KeyspaceId, Position)| {
            self.file(**key).is_some_and(|file| file.is_full() && self.memory_index(file).is_none())
        };
        keys.iter().find(is_on_disk).copied()
    }

    /// The disk has lost something of a file.
    pub(crate) fn mark_corrupt(&mut self, key: (KeyspaceId, Position)) {
        self.corrupt.insert(key);
    }

    /// A file was written anew.
    pub(crate) fn mark_repaired(&mut self, key: (KeyspaceId, Position)) {
        self.corrupt.remove(&key);
    }

    /// What files have that still grow.
    pub(crate) fn add_indexes(&mut self, indexes: ActiveIndexes) {
        self.indexes.extend(indexes);
    }

    /// Writes the records of the entry at `position`.
    pub(crate) fn append(
        &mut self,
        options: &MachineOptions,
        position: LogPosition,
        appended: &[StoredRecord],
    ) {
        for record in appended {
            let LogPosition { index, term } = position;
            let frame = |kind| FrameHeader { kind, group: options.group, batch: 0, index, term };
            let key = self.file_for(record, options.record_file_bytes, &frame);
            let offset =
                self.append_frame(key, &frame(FrameKind::Record), |out| record.encode(out));
            let head = record.header();
            self.indexes.entry(key).or_default().push(&head, offset);
            let file = self.files.get_mut(&key).expect("it was just written to");
            file.add_record(&head, record.weight());
            let tail = self.tails.entry(record.keyspace).or_default();
            tail.push(Arc::new(record.clone()), (self.files[&key].name(), offset));
            self.unannounced.insert(record.keyspace, record.position);
            self.unsent.insert(record.keyspace, record.position);
        }
    }

    /// The file in which a record goes.
    fn file_for(
        &mut self,
        record: &StoredRecord,
        file_bytes: u64,
        frame: &impl Fn(FrameKind) -> FrameHeader,
    ) -> (KeyspaceId, Position) {
        let (keyspace, first) = (record.keyspace, record.position);
        let local = self.files.range((keyspace, Position::ZERO)..=(keyspace, first));
        let last = local.last().map(|(key, file)| (*key, file.len, file.last.next() == first));
        match last {
            // Positions may have been left out, and a file has none of that.
            Some((key, len, true)) if len < file_bytes => key,
            full => {
                mark!(ReplicaRecordFileFull);
                if let Some((key, ..)) = full {
                    self.close_file(key, frame);
                    self.closed.push(key);
                }
                let key = (keyspace, first);
                self.files.insert(key, RecordFile::new(keyspace, first));
                key
            }
        }
    }

    /// Ends a full file with the index of its records.
    fn close_file(
        &mut self,
        key: (KeyspaceId, Position),
        frame: &impl Fn(FrameKind) -> FrameHeader,
    ) {
        let index = self.indexes.get(&key).expect("a file has records");
        let (leaves, mut root) = index.to_frames();
        for leaf in leaves {
            let offset =
                self.append_frame(key, &frame(FrameKind::RecordLeaf), |out| leaf.encode(out));
            root.add_leaf(&leaf, offset);
        }
        root.set_root_offset(self.files[&key].len);
        self.append_frame(key, &frame(FrameKind::RecordRoot), |out| root.encode(out));
        // Snapshots sync only what still grows.
        self.unwritten.push(DiskOp::Sync { file: self.files[&key].name() });
    }

    /// Adds a frame to a file, and answers where it begins.
    fn append_frame(
        &mut self,
        key: (KeyspaceId, Position),
        head: &FrameHeader,
        payload: impl FnOnce(&mut Vec<u8>),
    ) -> u64 {
        let file = self.files.get_mut(&key).expect("it was chosen or made");
        let (name, offset) = (file.name(), file.len);
        // What follows the last write belongs to it, and is encoded where it is written from.
        let follows = matches!(self.unwritten.last(), Some(DiskOp::Write { file, offset: write_offset, bytes })
            if (*file, *write_offset + bytes.len() as u64) == (name, offset));
        if !follows {
            self.unwritten.push(DiskOp::Write { file: name, offset, bytes: Vec::new() });
        }
        let Some(DiskOp::Write { bytes, .. }) = self.unwritten.last_mut() else {
            unreachable!("the last one is a write")
        };
        let start = bytes.len();
        FrameCodec::records(key.0, key.1).encode(bytes, offset, head, payload);
        file.add_frame(head.kind, &bytes[start..]);
        offset
    }

    /// What a file has, unless its index is on disk.
    pub(super) fn memory_index(&self, file: &RecordFile) -> Option<&MemoryIndex> {
        self.indexes.get(&(file.keyspace, file.first))
    }

    /// The keyspaces that have new records since the last time, with the last of each.
    pub(crate) fn take_unannounced(&mut self) -> BTreeMap<KeyspaceId, Position> {
        core::mem::take(&mut self.unannounced)
    }

    /// Whether something is to be written now.
    pub(crate) fn has_unwritten(&self) -> bool {
        !self.unwritten.is_empty()
    }

    /// What is to be written now, in order, by the job with this ticket.
    pub(crate) fn take_unwritten(&mut self, ticket: Ticket) -> Vec<DiskOp> {
        let (last_positions, closed) =
            (core::mem::take(&mut self.unsent), core::mem::take(&mut self.closed));
        let ops = core::mem::take(&mut self.unwritten);
        self.in_flight
            .push_back((ticket, RecordWriteJob { last_positions, closed, ops: ops.clone() }));
        ops
    }

    /// Whether the job with this ticket writes records.
    pub(crate) fn owns_job(&self, ticket: Ticket) -> bool {
        self.in_flight.iter().any(|(job, _)| *job == ticket)
    }

    /// Whether records wait for room on the disk.
    pub(crate) fn is_stalled(&self) -> bool {
        self.stalled.is_some() || self.retrying.is_some()
    }

    /// There was no room for what this job writes. Answers whether that is new.
    pub(crate) fn stall(&mut self, ticket: Ticket) -> bool {
        let is_new = !self.is_stalled();
        self.retrying = None;
        self.stalled = Some(self.stalled.map_or(ticket, |earlier| earlier.min(ticket)));
        is_new
    }

    /// What was not written, if anything was not, and all after it, to be written by the job with this ticket.
    pub(crate) fn retry(&mut self, ticket: Ticket) -> Option<Vec<DiskOp>> {
        let from = self.stalled.take()?;
        // It is the last of those that follow.
        self.take_unwritten(ticket);
        let first_failed = self.in_flight.partition_point(|(job, _)| *job < from);
        let mut merged =
            RecordWriteJob { last_positions: BTreeMap::new(), closed: Vec::new(), ops: Vec::new() };
        for (_, RecordWriteJob { last_positions, closed, ops }) in
            self.in_flight.drain(first_failed..)
        {
            merged.last_positions.extend(last_positions);
            merged.closed.extend(closed);
            merged.ops.extend(ops);
        }
        let ops = merged.ops.clone();
        self.in_flight.push_back((ticket, merged));
        self.retrying = Some(ticket);
        Some(ops)
    }

    /// The job with this ticket, and all before it, are done.
    pub(crate) fn on_written(&mut self, ticket: Ticket) {
        self.retrying.take_if(|retrying| *retrying <= ticket);
        let is_done = |job: Ticket| job <= ticket && self.stalled.is_none_or(|from| job < from);
        while self.in_flight.front().is_some_and(|(job, _)| is_done(*job)) {
            let (_, RecordWriteJob { last_positions, closed, .. }) =
                self.in_flight.pop_front().expect("just seen");
            for (keyspace, last) in last_positions {
                self.tails.entry(keyspace).or_default().on_written(last);
            }
            for key in closed {
                self.indexes.remove(&key);
            }
        }
    }

    /// The files have all that was appended, but for the keyspaces that are `lacking`.
    pub(super) fn on_verified(&mut self, dirty: &BTreeSet<KeyspaceId>) {
        let is_on_disk = |keyspace: &KeyspaceId| !dirty.contains(keyspace);
        for (keyspace, last) in self.unsent.iter().filter(|(keyspace, _)| is_on_disk(keyspace)) {
            self.tails.entry(*keyspace).or_default().on_written(*last);
        }
        for key in self.closed.extract_if(.., |(keyspace, _)| is_on_disk(keyspace)) {
            self.indexes.remove(&key);
        }
    }

    /// The record at a position, if it is in memory.
    pub(super) fn recent(
        &self,
        keyspace: KeyspaceId,
        position: Position,
    ) -> Option<&Arc<StoredRecord>> {
        self.tails.get(&keyspace)?.get(position)
    }

    /// The file that has a record.
    pub(super) fn file_containing(
        &self,
        keyspace: KeyspaceId,
        position: Position,
    ) -> Result<&RecordFile, RecordReadError> {
        let files = self.files.range((keyspace, Position::ZERO)..=(keyspace, position));
        files.last().map(|(_, file)| file).ok_or(RecordReadError::Unreadable)
    }

    /// The first record from a position on.
    pub(super) fn next_from(&self, keyspace: KeyspaceId, position: Position) -> Option<Position> {
        match self.file_containing(keyspace, position) {
            Ok(file) if position <= file.last => Some(position),
            _ => {
                let later = self.files.range((keyspace, position)..).next();
                later.map(|(key, _)| *key).filter(|key| key.0 == keyspace).map(|(_, first)| first)
            }
        }
    }

    /// How much of a file can be read. What is not written yet is in memory.
    pub(super) fn readable_len(&self, name: FileName) -> u64 {
        let FileName::Records { keyspace, first } = name else { return 0 };
        let Some(file) = self.files.get(&(keyspace, first)) else { return 0 };
        let tail = self.tails.get(&keyspace).and_then(RecordTail::start_location);
        let tail =
            tail.filter(|(other_file, _)| *other_file == name && self.memory_index(file).is_some());
        tail.map_or(file.len, |(_, offset)| offset)
    }
}

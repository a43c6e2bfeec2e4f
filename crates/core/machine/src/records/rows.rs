//! The row of files of each keyspace, and what is on its way into them.

use alloc::collections::{BTreeMap, BTreeSet, VecDeque};
use alloc::sync::Arc;
use alloc::vec::Vec;

use synod_base::{Encode, KeyspaceId, LogPosition, Position, Ticket, mark};
use synod_keyspace::StoredRecord;
use synod_wal::{DiskOp, FileName, FrameHead, FrameKind, FrameStream};

use super::file::{GrowingContents, RecordFile};
use super::index::Contents;
use super::part::Missing;
use super::tail::Tail;
use crate::options::Options;

/// The files of a member, and what is to be written to them.
#[derive(Clone, Debug, Default)]
pub(crate) struct Records {
    /// In the order of their records. Only the last of a keyspace still grows.
    files: BTreeMap<(KeyspaceId, Position), RecordFile>,
    /// What those have whose index is not written yet.
    contents: BTreeMap<(KeyspaceId, Position), Contents>,
    /// Those of them that are full since the last job.
    ended: Vec<(KeyspaceId, Position)>,
    /// The newest ones of each keyspace.
    tails: BTreeMap<KeyspaceId, Tail>,
    pub(super) unwritten: Vec<DiskOp>,
    /// The last record of each keyspace that has new ones since that was asked last.
    news: BTreeMap<KeyspaceId, Position>,
    /// The same since the last job.
    unsent: BTreeMap<KeyspaceId, Position>,
    /// The first job that the disk had no room for.
    stalled: Option<Ticket>,
    /// The job on its way that does it again.
    retrying: Option<Ticket>,
    /// Files of which the disk has lost something.
    damaged: BTreeSet<(KeyspaceId, Position)>,
    /// Files whose records are kept no longer.
    retired: Vec<(KeyspaceId, Position)>,
    /// What each job on its way writes.
    sent: VecDeque<(Ticket, Sent)>,
}

/// What a job writes.
#[derive(Clone, Debug)]
struct Sent {
    /// The last record of each keyspace that has new ones.
    news: BTreeMap<KeyspaceId, Position>,
    /// Files whose index is written by it.
    ended: Vec<(KeyspaceId, Position)>,
    /// What it does, should it be done again.
    ops: Vec<DiskOp>,
}

impl Records {
    /// Goes on from the files of a snapshot. `contents` is what those have that still grow.
    pub(crate) fn new(files: &[RecordFile], contents: GrowingContents) -> Self {
        let files = files.iter().map(|file| ((file.keyspace, file.first), *file)).collect();
        Self { files, contents, ..Self::default() }
    }

    pub(crate) fn files(&self) -> Vec<RecordFile> {
        self.files.values().copied().collect()
    }

    /// What the files lack, for who takes the state elsewhere and writes nothing here.
    pub(crate) fn into_unwritten(self) -> Vec<DiskOp> {
        self.unwritten
    }

    /// Those that still grow.
    pub(crate) fn growing(files: &[RecordFile]) -> impl Iterator<Item = &RecordFile> {
        let is_last = |(nth, file): &(usize, &RecordFile)| {
            files.get(nth + 1).is_none_or(|next| next.keyspace != file.keyspace)
        };
        files.iter().enumerate().filter(is_last).map(|(_, file)| file)
    }

    /// The files of a keyspace, the oldest first.
    pub(crate) fn of(&self, keyspace: KeyspaceId) -> impl Iterator<Item = &RecordFile> {
        self.files
            .range((keyspace, Position::ZERO)..)
            .map(|(_, file)| file)
            .take_while(move |file| file.keyspace == keyspace)
    }

    /// The files whose records are all before `below` are needed no more but for snapshots.
    pub(crate) fn retire(&mut self, keyspace: KeyspaceId, below: Position) {
        let oldest = self.files.range(..=(keyspace, below)).next_back().map(|(key, _)| *key);
        let is_gone = |key: &(KeyspaceId, Position)| key.0 == keyspace && Some(*key) < oldest;
        let gone: Vec<_> = self.files.keys().copied().filter(is_gone).collect();
        for key in &gone {
            self.files.remove(key);
        }
        self.retired.extend(gone);
    }

    /// Files that were found, or belonged to an earlier state, and are no part of this one. Those that are newer will
    /// be written again.
    pub(crate) fn retire_others(&mut self, found: impl Iterator<Item = (KeyspaceId, Position)>) {
        let is_gone = |key: &(KeyspaceId, Position)| {
            let oldest = self.of(key.0).next();
            oldest.is_some_and(|oldest| key.1 < oldest.first)
        };
        let gone: Vec<_> = found.filter(is_gone).collect();
        self.retired.extend(gone);
    }

    pub(crate) fn has_retired(&self) -> bool {
        !self.retired.is_empty()
    }

    /// The retired files that are not among the ones `needed`.
    pub(crate) fn take_retired(&mut self, needed: &[RecordFile]) -> Vec<FileName> {
        let is_needed = |key: &(KeyspaceId, Position)| needed.iter().any(|file| file.key() == *key);
        let (retired, gone): (Vec<_>, Vec<_>) =
            core::mem::take(&mut self.retired).into_iter().partition(is_needed);
        self.retired = retired;
        let name = |(keyspace, first)| FileName::Records { keyspace, first };
        let gone: Vec<FileName> = gone.into_iter().map(name).collect();
        // What is still to be written would bring them back.
        let sent = self.sent.iter_mut().map(|(_, sent)| &mut sent.ops);
        for ops in sent.chain([&mut self.unwritten]) {
            ops.retain(|op| match op {
                DiskOp::Sync { file } | DiskOp::Write { file, .. } => !gone.contains(file),
                _ => true,
            });
        }
        gone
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
        let sent = self.sent.iter().flat_map(|(_, sent)| &sent.ops);
        let unwritten = sent.chain(&self.unwritten).filter_map(|op| match op {
            DiskOp::Write { file: of, offset, .. } if *of == file.name() => Some(*offset),
            _ => None,
        });
        unwritten.min().unwrap_or(file.len)
    }

    pub(super) fn same(&self, file: &RecordFile) -> Option<&RecordFile> {
        self.file(file.key()).filter(|own| !self.damaged.contains(&own.key()))
    }

    /// The first of these that is full, and is on disk as a whole.
    pub(crate) fn first_full(
        &self,
        keys: &BTreeSet<(KeyspaceId, Position)>,
    ) -> Option<(KeyspaceId, Position)> {
        let is_there = |key: &&(KeyspaceId, Position)| {
            self.file(**key).is_some_and(|file| file.is_full() && self.contents_of(file).is_none())
        };
        keys.iter().find(is_there).copied()
    }

    /// The disk has lost something of a file.
    pub(crate) fn distrust(&mut self, key: (KeyspaceId, Position)) {
        self.damaged.insert(key);
    }

    /// A file was written anew.
    pub(crate) fn trust(&mut self, key: (KeyspaceId, Position)) {
        self.damaged.remove(&key);
    }

    /// What files have that still grow.
    pub(crate) fn fill(&mut self, contents: GrowingContents) {
        self.contents.extend(contents);
    }

    /// Writes the records of the entry at `position`.
    pub(crate) fn append(
        &mut self,
        options: &Options,
        position: LogPosition,
        appended: &[StoredRecord],
    ) {
        for record in appended {
            let LogPosition { index, term } = position;
            let frame = |kind| FrameHead { kind, group: options.group, batch: 0, index, term };
            let key = self.file_for(record, options.record_file_bytes, &frame);
            let offset = self.put(key, &frame(FrameKind::Record), |out| record.encode(out));
            let head = record.header();
            self.contents.entry(key).or_default().push(&head, offset);
            let file = self.files.get_mut(&key).expect("it was just written to");
            file.note(&head, record.weight());
            let tail = self.tails.entry(record.keyspace).or_default();
            tail.push(Arc::new(record.clone()), (self.files[&key].name(), offset));
            self.news.insert(record.keyspace, record.position);
            self.unsent.insert(record.keyspace, record.position);
        }
    }

    /// The file in which a record goes.
    fn file_for(
        &mut self,
        record: &StoredRecord,
        file_bytes: u64,
        frame: &impl Fn(FrameKind) -> FrameHead,
    ) -> (KeyspaceId, Position) {
        let (keyspace, first) = (record.keyspace, record.position);
        let own = self.files.range((keyspace, Position::ZERO)..=(keyspace, first));
        let last = own.last().map(|(key, file)| (*key, file.len, file.last.next() == first));
        match last {
            // Positions may have been left out, and a file has none of that.
            Some((key, len, true)) if len < file_bytes => key,
            full => {
                mark!(ReplicaRecordFileFull);
                if let Some((key, ..)) = full {
                    self.end(key, frame);
                    self.ended.push(key);
                }
                let key = (keyspace, first);
                self.files.insert(key, RecordFile::new(keyspace, first));
                key
            }
        }
    }

    /// Ends a full file with the index of its records.
    fn end(&mut self, key: (KeyspaceId, Position), frame: &impl Fn(FrameKind) -> FrameHead) {
        let contents = self.contents.get(&key).expect("a file has records");
        let (leaves, mut root) = contents.to_index();
        for leaf in leaves {
            let at = self.put(key, &frame(FrameKind::RecordLeaf), |out| leaf.encode(out));
            root.add(&leaf, at);
        }
        root.end(self.files[&key].len);
        self.put(key, &frame(FrameKind::RecordRoot), |out| root.encode(out));
        // Snapshots sync only what still grows.
        self.unwritten.push(DiskOp::Sync { file: self.files[&key].name() });
    }

    /// Adds a frame to a file, and answers where it begins.
    fn put(
        &mut self,
        key: (KeyspaceId, Position),
        head: &FrameHead,
        payload: impl FnOnce(&mut Vec<u8>),
    ) -> u64 {
        let file = self.files.get_mut(&key).expect("it was chosen or made");
        let (name, offset) = (file.name(), file.len);
        // What follows the last write belongs to it, and is encoded where it is written from.
        let follows = matches!(self.unwritten.last(), Some(DiskOp::Write { file, offset: at, bytes })
            if (*file, *at + bytes.len() as u64) == (name, offset));
        if !follows {
            self.unwritten.push(DiskOp::Write { file: name, offset, bytes: Vec::new() });
        }
        let Some(DiskOp::Write { bytes, .. }) = self.unwritten.last_mut() else {
            unreachable!("the last one is a write")
        };
        let begin = bytes.len();
        FrameStream::records(key.0, key.1).encode(bytes, offset, head, payload);
        file.add(head.kind, &bytes[begin..]);
        offset
    }

    /// What a file has, unless its index is on disk.
    pub(super) fn contents_of(&self, file: &RecordFile) -> Option<&Contents> {
        self.contents.get(&(file.keyspace, file.first))
    }

    /// The keyspaces that have new records since the last time, with the last of each.
    pub(crate) fn take_news(&mut self) -> BTreeMap<KeyspaceId, Position> {
        core::mem::take(&mut self.news)
    }

    /// Whether something is to be written now.
    pub(crate) fn has_unwritten(&self) -> bool {
        !self.unwritten.is_empty()
    }

    /// What is to be written now, in order, by the job with this ticket.
    pub(crate) fn take_unwritten(&mut self, ticket: Ticket) -> Vec<DiskOp> {
        let (news, ended) = (core::mem::take(&mut self.unsent), core::mem::take(&mut self.ended));
        let ops = core::mem::take(&mut self.unwritten);
        self.sent.push_back((ticket, Sent { news, ended, ops: ops.clone() }));
        ops
    }

    /// Whether the job with this ticket writes records.
    pub(crate) fn is_sent_by(&self, ticket: Ticket) -> bool {
        self.sent.iter().any(|(sent, _)| *sent == ticket)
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
    pub(crate) fn write_again(&mut self, ticket: Ticket) -> Option<Vec<DiskOp>> {
        let from = self.stalled.take()?;
        // It is the last of those that follow.
        self.take_unwritten(ticket);
        let at = self.sent.partition_point(|(sent, _)| *sent < from);
        let mut all = Sent { news: BTreeMap::new(), ended: Vec::new(), ops: Vec::new() };
        for (_, Sent { news, ended, ops }) in self.sent.drain(at..) {
            all.news.extend(news);
            all.ended.extend(ended);
            all.ops.extend(ops);
        }
        let ops = all.ops.clone();
        self.sent.push_back((ticket, all));
        self.retrying = Some(ticket);
        Some(ops)
    }

    /// The job with this ticket, and all before it, are done.
    pub(crate) fn on_written(&mut self, ticket: Ticket) {
        self.retrying.take_if(|retrying| *retrying <= ticket);
        let is_done = |sent: Ticket| sent <= ticket && self.stalled.is_none_or(|from| sent < from);
        while self.sent.front().is_some_and(|(sent, _)| is_done(*sent)) {
            let (_, Sent { news, ended, .. }) = self.sent.pop_front().expect("just seen");
            for (keyspace, last) in news {
                self.tails.entry(keyspace).or_default().on_written(last);
            }
            for key in ended {
                self.contents.remove(&key);
            }
        }
    }

    /// The files have all that was appended, but for the keyspaces that are `lacking`.
    pub(super) fn on_found(&mut self, lacking: &BTreeSet<KeyspaceId>) {
        let is_there = |keyspace: &KeyspaceId| !lacking.contains(keyspace);
        for (keyspace, last) in self.unsent.iter().filter(|(keyspace, _)| is_there(keyspace)) {
            self.tails.entry(*keyspace).or_default().on_written(*last);
        }
        for key in self.ended.extract_if(.., |(keyspace, _)| is_there(keyspace)) {
            self.contents.remove(&key);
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
    pub(super) fn file_with(
        &self,
        keyspace: KeyspaceId,
        position: Position,
    ) -> Result<&RecordFile, Missing> {
        let files = self.files.range((keyspace, Position::ZERO)..=(keyspace, position));
        files.last().map(|(_, file)| file).ok_or(Missing::Lost)
    }

    /// The first record from a position on.
    pub(super) fn next_from(&self, keyspace: KeyspaceId, position: Position) -> Option<Position> {
        match self.file_with(keyspace, position) {
            Ok(file) if position <= file.last => Some(position),
            _ => {
                let later = self.files.range((keyspace, position)..).next();
                later.map(|(key, _)| *key).filter(|key| key.0 == keyspace).map(|(_, first)| first)
            }
        }
    }

    /// How much of a file can be read. What is not written yet is in memory.
    pub(super) fn written(&self, name: FileName) -> u64 {
        let FileName::Records { keyspace, first } = name else { return 0 };
        let Some(file) = self.files.get(&(keyspace, first)) else { return 0 };
        let tail = self.tails.get(&keyspace).and_then(Tail::begins_at);
        let tail = tail.filter(|(of, _)| *of == name && self.contents_of(file).is_some());
        tail.map_or(file.len, |(_, at)| at)
    }
}

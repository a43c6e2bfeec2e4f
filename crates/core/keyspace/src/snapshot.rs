//! Snapshots at a pinned entry, cut in chunks while entries go on.
//!
//! Beginning costs one step per keyspace. From then on keys are read at the pinned revision, like
//! any read of the past, and compacted events are not freed below the pinned compaction revision;
//! leases, counters and sessions, which have no past, put aside the old value of what changes. A member
//! that cannot hold as much as a slow snapshot needs gives the snapshot up, never its own writes.
//!
//! An event is a version with its predecessor, so the history costs the snapshot only one short
//! row per revision: restoring links the versions again, and shares them with the index.

mod record;
mod restore;

use alloc::string::String;
use alloc::vec::Vec;

use synod_base::{
    Bytes, ClientId, Digest, KeyspaceId, LeaseId, LogIndex, Position, Revision, Time,
};
use thiserror::Error as ThisError;

use crate::history::FIRST_EVENT;
use crate::keyspace::Keyspace;
use crate::lease::AttachmentKey;
use crate::name_hash::NameHash;
use crate::pin::Pin;
use crate::session::Memory;
use crate::snapshot::record::Record;
use crate::streams::{Gap, Kept};
use crate::{Config, HistoryBudget, KeyValue, Keyspaces};

pub use restore::{Restore, RestoreError};

/// Version of the snapshot format, the first byte of each chunk.
const VERSION: u8 = 2;
/// Keys and entries looked at per chunk, at most, also when few of them are in the snapshot.
const VISITS_MAX: usize = 4096;

/// The snapshot took so long that the member could not hold its past any longer, or another one
/// has begun. Begin again.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ThisError)]
#[error("the snapshot was given up; begin another one")]
pub struct SnapshotLost;

/// A running snapshot: what was pinned, and how far it was cut.
#[derive(Clone, Debug)]
pub struct SnapshotCursor {
    pin: u64,
    header: Header,
    digest: Digest,
    keyspaces: Vec<Meta>,
    place: Place,
}

impl SnapshotCursor {
    /// The last entry that the snapshot contains.
    #[must_use]
    pub fn applied_index(&self) -> LogIndex {
        self.header.applied
    }

    /// The digest of the state in it.
    #[must_use]
    pub fn digest(&self) -> Digest {
        self.digest
    }
}

/// The group's own state.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Header {
    applied: LogIndex,
    clock: Time,
    lease_generation: u64,
    config: Config,
}

/// A keyspace's own state.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Meta {
    id: KeyspaceId,
    name: String,
    quota_bytes: u64,
    history_budget: Option<HistoryBudget>,
    revision: Revision,
    compaction: Revision,
    /// The record before the newest ones of its streams, and the last one.
    records: (Position, Position),
    kept: Kept,
    earlier_gaps: Vec<Gap>,
}

impl Meta {
    fn of(keyspace: &Keyspace) -> Self {
        Self {
            id: keyspace.id,
            name: keyspace.name.clone(),
            quota_bytes: keyspace.quota_bytes,
            history_budget: keyspace.history_budget,
            revision: keyspace.revision,
            compaction: keyspace.compaction,
            records: keyspace.streams.recent.span(),
            kept: keyspace.streams.kept,
            earlier_gaps: keyspace.streams.earlier_gaps.clone(),
        }
    }

    /// The oldest revision with events.
    fn first(&self) -> Revision {
        self.compaction.max(FIRST_EVENT)
    }
}

/// What comes next, in the order of the snapshot.
#[derive(Clone, Debug)]
enum Place {
    Header,
    Leases(Option<LeaseId>),
    Keyspace(usize),
    /// The next revision, and the next of its events when its row is written.
    Revisions(usize, Revision, Option<usize>),
    /// The last key, and the last version of it if others follow.
    Keys(usize, Option<Bytes>, Option<Revision>),
    /// The last of the newest records.
    Outlines(usize, Position),
    /// The last stream.
    Streams(usize, Option<NameHash>),
    Attachments(Option<AttachmentKey>),
    Counters(Option<(KeyspaceId, Bytes)>),
    /// The last session, and the last of its replies.
    Sessions(Option<(ClientId, Option<u64>)>),
    End,
    Done,
}

/// A chunk being filled.
struct Chunk {
    bytes: Vec<u8>,
    bytes_max: usize,
    visits: usize,
}

impl Chunk {
    /// Never before the first record, so that each chunk makes progress.
    fn is_full(&self) -> bool {
        (self.bytes.len() > 1 && self.bytes.len() >= self.bytes_max) || self.visits >= VISITS_MAX
    }

    fn add(&mut self, record: Record<'_>) {
        record.encode(&mut self.bytes);
    }
}

impl Keyspaces {
    /// Pins the present state for a snapshot. One runs at a time: an earlier one is lost.
    pub fn begin_snapshot(&mut self) -> SnapshotCursor {
        self.pins += 1;
        let keyspaces: Vec<Meta> = self.keyspaces.iter().map(Meta::of).collect();
        let holds = keyspaces.iter().map(Meta::first).collect();
        self.pin = Some(Pin { number: self.pins, holds });
        self.leases.table.pin();
        self.leases.attachments.pin();
        self.counters.pin();
        self.sessions.table.pin();
        self.keyspaces.iter_mut().for_each(|keyspace| keyspace.streams.pin());
        let header = Header {
            applied: self.applied,
            clock: self.clock,
            lease_generation: self.leases.generation,
            config: self.config,
        };
        let digest = self.digest();
        SnapshotCursor { pin: self.pins, header, digest, keyspaces, place: Place::Header }
    }

    /// The next chunk of the snapshot: about `bytes_max` bytes, more only by the last key or
    /// value in it, and less where few keys that were looked at belong to it. `None` at the end.
    ///
    /// # Errors
    /// When the snapshot was given up: then chunks cut so far are of no use.
    pub fn next_chunk(
        &self,
        cursor: &mut SnapshotCursor,
        bytes_max: usize,
    ) -> Result<Option<Vec<u8>>, SnapshotLost> {
        if matches!(cursor.place, Place::Done) {
            return Ok(None);
        }
        if self.pin.as_ref().is_none_or(|pin| pin.number != cursor.pin) {
            return Err(SnapshotLost);
        }
        let room = bytes_max.min(1 << 20);
        let mut chunk = Chunk { bytes: Vec::with_capacity(room), bytes_max, visits: 0 };
        chunk.bytes.push(VERSION);
        while !matches!(cursor.place, Place::Done) && !chunk.is_full() {
            let place = core::mem::replace(&mut cursor.place, Place::Done);
            cursor.place = self.fill(cursor, place, &mut chunk);
        }
        Ok(Some(chunk.bytes))
    }

    /// Ends a snapshot, finished or not, so that the past it needed can be freed.
    pub fn end_snapshot(&mut self, cursor: &SnapshotCursor) {
        if self.pin.as_ref().is_some_and(|pin| pin.number == cursor.pin) {
            self.unpin();
        }
    }

    pub(crate) fn unpin(&mut self) {
        self.pin = None;
        self.leases.table.unpin();
        self.leases.attachments.unpin();
        self.counters.unpin();
        self.sessions.table.unpin();
        self.keyspaces.iter_mut().for_each(|keyspace| keyspace.streams.unpin());
    }

    fn fill(&self, cursor: &SnapshotCursor, place: Place, chunk: &mut Chunk) -> Place {
        match place {
            Place::Header => {
                chunk.add(Record::Header(&cursor.header));
                Place::Leases(None)
            }
            Place::Leases(after) => self.fill_leases(after, chunk),
            Place::Keyspace(nth) => match cursor.keyspaces.get(nth) {
                Some(meta) => {
                    chunk.add(Record::Keyspace(meta));
                    if let Some(budget) = &meta.history_budget {
                        chunk.add(Record::HistoryBudget(budget));
                    }
                    if meta.kept != Kept::default() {
                        chunk.add(Record::Kept(&meta.kept));
                    }
                    for gap in &meta.earlier_gaps {
                        chunk.add(Record::EarlierGap(*gap));
                    }
                    Place::Revisions(nth, meta.first(), None)
                }
                None => Place::Attachments(None),
            },
            Place::Revisions(nth, revision, event) => {
                self.fill_revision(&cursor.keyspaces[nth], nth, revision, event, chunk)
            }
            Place::Keys(nth, key, version) => {
                self.fill_keys(&cursor.keyspaces[nth], nth, key, version, chunk)
            }
            Place::Outlines(nth, last) => {
                self.fill_outlines(&cursor.keyspaces[nth], nth, last, chunk)
            }
            Place::Streams(nth, after) => self.fill_streams(nth, after, chunk),
            Place::Attachments(after) => self.fill_attachments(after.as_ref(), chunk),
            Place::Counters(after) => self.fill_counters(after.as_ref(), chunk),
            Place::Sessions(last) => self.fill_sessions(last, chunk),
            Place::End => {
                chunk.add(Record::End(cursor.digest));
                Place::Done
            }
            Place::Done => Place::Done,
        }
    }

    fn fill_leases(&self, after: Option<LeaseId>, chunk: &mut Chunk) -> Place {
        for (_, lease) in self.leases.table.pinned(after.as_ref()) {
            chunk.add(Record::Lease(lease));
            chunk.visits += 1;
            if chunk.is_full() {
                return Place::Leases(Some(lease.id));
            }
        }
        Place::Keyspace(0)
    }

    fn fill_attachments(&self, after: Option<&AttachmentKey>, chunk: &mut Chunk) -> Place {
        for (at, on_expiry) in self.leases.attachments.pinned(after) {
            chunk.add(Record::Attachment(at, *on_expiry));
            chunk.visits += 1;
            if chunk.is_full() {
                return Place::Attachments(Some(at.clone()));
            }
        }
        Place::Counters(None)
    }

    fn fill_counters(&self, after: Option<&(KeyspaceId, Bytes)>, chunk: &mut Chunk) -> Place {
        for (counter, next) in self.counters.pinned(after) {
            chunk.add(Record::Counter(counter, *next));
            chunk.visits += 1;
            if chunk.is_full() {
                return Place::Counters(Some(counter.clone()));
            }
        }
        Place::Sessions(None)
    }

    fn fill_sessions(&self, last: Option<(ClientId, Option<u64>)>, chunk: &mut Chunk) -> Place {
        let table = &self.sessions.table;
        if let Some((client, after)) = last
            && let Some(memory) = table.pinned_at(&client)
            && let Some(cut) = fill_replies(memory, after, chunk)
        {
            return Place::Sessions(Some((client, Some(cut))));
        }
        for (client, memory) in table.pinned(last.as_ref().map(|(client, _)| client)) {
            chunk.add(Record::Session(*client, memory.used));
            chunk.visits += 1;
            if chunk.is_full() {
                return Place::Sessions(Some((*client, None)));
            }
            if let Some(cut) = fill_replies(memory, None, chunk) {
                return Place::Sessions(Some((*client, Some(cut))));
            }
        }
        Place::End
    }

    /// Writes the row of one revision, or what is left of the keys of its events. A single event
    /// needs no key: its revision finds its version.
    fn fill_revision(
        &self,
        meta: &Meta,
        nth: usize,
        revision: Revision,
        event: Option<usize>,
        chunk: &mut Chunk,
    ) -> Place {
        if revision > meta.revision {
            return Place::Keys(nth, None, None);
        }
        let history = &self.keyspaces[nth].history;
        let mut events = history.events(revision);
        let count = events.len();
        chunk.visits += 1;
        let Some(event) = event else {
            let first = events.next().expect("the pin holds every revision's events");
            let time = history.time(revision).expect("the pin holds the revision");
            chunk.add(Record::Revision { index: first.index, time, count });
            return match count {
                1 => Place::Revisions(nth, revision.next(), None),
                _ => Place::Revisions(nth, revision, Some(0)),
            };
        };
        for (at, changed) in events.enumerate().skip(event) {
            chunk.add(Record::Order(&changed.kv.key));
            chunk.visits += 1;
            if chunk.is_full() && at + 1 < count {
                return Place::Revisions(nth, revision, Some(at + 1));
            }
        }
        Place::Revisions(nth, revision.next(), None)
    }

    fn fill_keys(
        &self,
        meta: &Meta,
        nth: usize,
        last_key: Option<Bytes>,
        last_version: Option<Revision>,
        chunk: &mut Chunk,
    ) -> Place {
        let index = &self.keyspaces[nth].index;
        if let (Some(key), Some(last)) = (&last_key, last_version)
            && let Some(versions) = index.versions(key)
        {
            let cut = fill_versions(meta, versions.iter(), Some(last), chunk);
            if cut.is_some() || chunk.is_full() {
                return Place::Keys(nth, last_key, cut);
            }
        }
        for (key, versions) in index.after(last_key.as_deref()) {
            chunk.visits += 1;
            if let Some(cut) = fill_versions(meta, versions.iter(), None, chunk) {
                return Place::Keys(nth, Some(key.clone()), Some(cut));
            }
            if chunk.is_full() {
                return Place::Keys(nth, Some(key.clone()), None);
            }
        }
        let (before, last) = meta.records;
        if last == Position::ZERO {
            return Place::Keyspace(nth + 1);
        }
        chunk.add(Record::Streams(before));
        Place::Outlines(nth, before)
    }

    /// Writes the newest records of streams after `last`. There are no new ones among them, since each has its
    /// place.
    fn fill_outlines(&self, meta: &Meta, nth: usize, last: Position, chunk: &mut Chunk) -> Place {
        let recent = &self.keyspaces[nth].streams.recent;
        let outlines = recent.from(last.next());
        for (position, outline) in outlines.take_while(|(position, _)| *position <= meta.records.1)
        {
            chunk.add(Record::Outline(outline));
            chunk.visits += 1;
            if chunk.is_full() {
                return Place::Outlines(nth, position);
            }
        }
        Place::Streams(nth, None)
    }

    fn fill_streams(&self, nth: usize, after: Option<NameHash>, chunk: &mut Chunk) -> Place {
        for (name, head) in self.keyspaces[nth].streams.heads.pinned(after.as_ref()) {
            chunk.add(Record::Stream(*name, *head));
            chunk.visits += 1;
            if chunk.is_full() {
                return Place::Streams(nth, Some(*name));
            }
        }
        Place::Keyspace(nth + 1)
    }
}

/// Writes the replies of one session after the number `after`. When the chunk fills up, returns the
/// last number written.
fn fill_replies(memory: &Memory, after: Option<u64>, chunk: &mut Chunk) -> Option<u64> {
    let replies = memory.replies.iter();
    for reply in replies.skip_while(|reply| Some(reply.sequence) <= after) {
        chunk.add(Record::Reply(reply));
        chunk.visits += 1;
        if chunk.is_full() {
            return Some(reply.sequence);
        }
    }
    None
}

/// Writes the versions of one key that the snapshot contains, from the one after `last` on. When
/// the chunk fills up before them all, returns the last one written.
fn fill_versions<'a>(
    meta: &Meta,
    versions: impl Iterator<Item = &'a alloc::sync::Arc<KeyValue>>,
    last: Option<Revision>,
    chunk: &mut Chunk,
) -> Option<Revision> {
    let first = meta.first();
    let mut versions = versions.take_while(|kv| kv.mod_revision <= meta.revision).peekable();
    // A key is named once, so that the records are the same wherever chunks end.
    let mut named = last.is_some();
    while let Some(kv) = versions.next() {
        let next = versions.peek().map(|next| next.mod_revision);
        // Below the first event a key needs its newest version only, and no tombstone.
        let superseded = next.is_some_and(|next| next < first) || kv.is_tombstone();
        let done = last.is_some_and(|last| kv.mod_revision <= last);
        if done || (kv.mod_revision < first && superseded) {
            continue;
        }
        if !named {
            chunk.add(Record::Key(&kv.key));
            named = true;
        }
        chunk.add(Record::Version(kv));
        if chunk.is_full() && next.is_some() {
            return Some(kv.mod_revision);
        }
    }
    None
}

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

use crate::history::FIRST_EVENT_REVISION;
use crate::keyspace::Keyspace;
use crate::lease::AttachmentKey;
use crate::name_hash::NameHash;
use crate::pin::SnapshotPin;
use crate::session::SessionEntry;
use crate::snapshot::record::SnapshotRecord;
use crate::streams::{PositionGap, RetentionState};
use crate::{HistoryBudget, KeyValue, Keyspaces, KeyspacesConfig};

pub use restore::{KeyspacesRestorer, RestoreError};

/// Version of the snapshot format, the first byte of each chunk.
const VERSION: u8 = 2;
/// Keys and entries looked at per chunk, at most, also when few of them are in the snapshot.
const VISITS_MAX: usize = 4096;

/// The snapshot took so long that the member could not hold its past any longer, or another one
/// has begun. Begin again.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ThisError)]
#[error("the snapshot was given up; begin another one")]
pub struct SnapshotAbortedError;

/// A running snapshot: what was pinned, and how far it was cut.
#[derive(Clone, Debug)]
pub struct SnapshotCursor {
    pin: u64,
    header: GroupHeader,
    digest: Digest,
    keyspaces: Vec<KeyspaceMeta>,
    section: SnapshotSection,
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
struct GroupHeader {
    applied: LogIndex,
    clock: Time,
    lease_generation: u64,
    config: KeyspacesConfig,
}

/// A keyspace's own state.
#[derive(Clone, Debug, PartialEq, Eq)]
struct KeyspaceMeta {
    id: KeyspaceId,
    name: String,
    quota_bytes: u64,
    history_budget: Option<HistoryBudget>,
    revision: Revision,
    compaction: Revision,
    /// The record before the newest ones of its streams, and the last one.
    recent_span: (Position, Position),
    retained: RetentionState,
    earlier_gaps: Vec<PositionGap>,
}

impl KeyspaceMeta {
    fn new(keyspace: &Keyspace) -> Self {
        Self {
            id: keyspace.id,
            name: keyspace.name.clone(),
            quota_bytes: keyspace.quota_bytes,
            history_budget: keyspace.history_budget,
            revision: keyspace.revision,
            compaction: keyspace.compaction,
            recent_span: keyspace.streams.recent.span(),
            retained: keyspace.streams.retained,
            earlier_gaps: keyspace.streams.earlier_gaps.clone(),
        }
    }

    /// The oldest revision with events.
    fn first_revision(&self) -> Revision {
        self.compaction.max(FIRST_EVENT_REVISION)
    }
}

/// What comes next, in the order of the snapshot.
#[derive(Clone, Debug)]
enum SnapshotSection {
    Header,
    Leases(Option<LeaseId>),
    Keyspace(usize),
    /// The next revision, and the next of its events when its row is written.
    Revisions(usize, Revision, Option<usize>),
    /// The last key, and the last version of it if others follow.
    Keys(usize, Option<Bytes>, Option<Revision>),
    /// The last of the newest records.
    Summaries(usize, Position),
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
struct ChunkBuilder {
    bytes: Vec<u8>,
    bytes_max: usize,
    visits: usize,
}

impl ChunkBuilder {
    /// Never before the first record, so that each chunk makes progress.
    fn is_full(&self) -> bool {
        (self.bytes.len() > 1 && self.bytes.len() >= self.bytes_max) || self.visits >= VISITS_MAX
    }

    fn add(&mut self, record: SnapshotRecord<'_>) {
        record.encode(&mut self.bytes);
    }
}

impl Keyspaces {
    /// Pins the present state for a snapshot. One runs at a time: an earlier one is lost.
    pub fn start_snapshot(&mut self) -> SnapshotCursor {
        self.pin_count += 1;
        let keyspaces: Vec<KeyspaceMeta> = self.keyspaces.iter().map(KeyspaceMeta::new).collect();
        let holds = keyspaces.iter().map(KeyspaceMeta::first_revision).collect();
        self.pin = Some(SnapshotPin { number: self.pin_count, holds });
        self.leases.table.pin();
        self.leases.attachments.pin();
        self.counters.pin();
        self.sessions.table.pin();
        self.keyspaces.iter_mut().for_each(|keyspace| keyspace.streams.pin());
        let header = GroupHeader {
            applied: self.applied,
            clock: self.clock,
            lease_generation: self.leases.generation,
            config: self.config,
        };
        let digest = self.digest();
        SnapshotCursor {
            pin: self.pin_count,
            header,
            digest,
            keyspaces,
            section: SnapshotSection::Header,
        }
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
    ) -> Result<Option<Vec<u8>>, SnapshotAbortedError> {
        if matches!(cursor.section, SnapshotSection::Done) {
            return Ok(None);
        }
        if self.pin.as_ref().is_none_or(|pin| pin.number != cursor.pin) {
            return Err(SnapshotAbortedError);
        }
        let capacity = bytes_max.min(1 << 20);
        let mut chunk = ChunkBuilder { bytes: Vec::with_capacity(capacity), bytes_max, visits: 0 };
        chunk.bytes.push(VERSION);
        while !matches!(cursor.section, SnapshotSection::Done) && !chunk.is_full() {
            let section = core::mem::replace(&mut cursor.section, SnapshotSection::Done);
            cursor.section = self.fill(cursor, section, &mut chunk);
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

    fn fill(
        &self,
        cursor: &SnapshotCursor,
        section: SnapshotSection,
        chunk: &mut ChunkBuilder,
    ) -> SnapshotSection {
        match section {
            SnapshotSection::Header => {
                chunk.add(SnapshotRecord::Header(&cursor.header));
                SnapshotSection::Leases(None)
            }
            SnapshotSection::Leases(after) => self.fill_leases(after, chunk),
            SnapshotSection::Keyspace(slot) => match cursor.keyspaces.get(slot) {
                Some(meta) => {
                    chunk.add(SnapshotRecord::Keyspace(meta));
                    if let Some(budget) = &meta.history_budget {
                        chunk.add(SnapshotRecord::HistoryBudget(budget));
                    }
                    if meta.retained != RetentionState::default() {
                        chunk.add(SnapshotRecord::Retention(&meta.retained));
                    }
                    for gap in &meta.earlier_gaps {
                        chunk.add(SnapshotRecord::EarlierGap(*gap));
                    }
                    SnapshotSection::Revisions(slot, meta.first_revision(), None)
                }
                None => SnapshotSection::Attachments(None),
            },
            SnapshotSection::Revisions(slot, revision, event) => {
                self.fill_revision(&cursor.keyspaces[slot], slot, revision, event, chunk)
            }
            SnapshotSection::Keys(slot, key, version) => {
                self.fill_keys(&cursor.keyspaces[slot], slot, key, version, chunk)
            }
            SnapshotSection::Summaries(slot, last) => {
                self.fill_summaries(&cursor.keyspaces[slot], slot, last, chunk)
            }
            SnapshotSection::Streams(slot, after) => self.fill_streams(slot, after, chunk),
            SnapshotSection::Attachments(after) => self.fill_attachments(after.as_ref(), chunk),
            SnapshotSection::Counters(after) => self.fill_counters(after.as_ref(), chunk),
            SnapshotSection::Sessions(last) => self.fill_sessions(last, chunk),
            SnapshotSection::End => {
                chunk.add(SnapshotRecord::End(cursor.digest));
                SnapshotSection::Done
            }
            SnapshotSection::Done => SnapshotSection::Done,
        }
    }

    fn fill_leases(&self, after: Option<LeaseId>, chunk: &mut ChunkBuilder) -> SnapshotSection {
        for (_, lease) in self.leases.table.iter_pinned(after.as_ref()) {
            chunk.add(SnapshotRecord::Lease(lease));
            chunk.visits += 1;
            if chunk.is_full() {
                return SnapshotSection::Leases(Some(lease.id));
            }
        }
        SnapshotSection::Keyspace(0)
    }

    fn fill_attachments(
        &self,
        after: Option<&AttachmentKey>,
        chunk: &mut ChunkBuilder,
    ) -> SnapshotSection {
        for (attachment, on_expiry) in self.leases.attachments.iter_pinned(after) {
            chunk.add(SnapshotRecord::Attachment(attachment, *on_expiry));
            chunk.visits += 1;
            if chunk.is_full() {
                return SnapshotSection::Attachments(Some(attachment.clone()));
            }
        }
        SnapshotSection::Counters(None)
    }

    fn fill_counters(
        &self,
        after: Option<&(KeyspaceId, Bytes)>,
        chunk: &mut ChunkBuilder,
    ) -> SnapshotSection {
        for (counter, next) in self.counters.iter_pinned(after) {
            chunk.add(SnapshotRecord::Counter(counter, *next));
            chunk.visits += 1;
            if chunk.is_full() {
                return SnapshotSection::Counters(Some(counter.clone()));
            }
        }
        SnapshotSection::Sessions(None)
    }

    fn fill_sessions(
        &self,
        last: Option<(ClientId, Option<u64>)>,
        chunk: &mut ChunkBuilder,
    ) -> SnapshotSection {
        let table = &self.sessions.table;
        if let Some((client, after)) = last
            && let Some(session) = table.get_pinned(&client)
            && let Some(last_written) = fill_replies(session, after, chunk)
        {
            return SnapshotSection::Sessions(Some((client, Some(last_written))));
        }
        for (client, session) in table.iter_pinned(last.as_ref().map(|(client, _)| client)) {
            chunk.add(SnapshotRecord::Session(*client, session.last_used));
            chunk.visits += 1;
            if chunk.is_full() {
                return SnapshotSection::Sessions(Some((*client, None)));
            }
            if let Some(last_written) = fill_replies(session, None, chunk) {
                return SnapshotSection::Sessions(Some((*client, Some(last_written))));
            }
        }
        SnapshotSection::End
    }

    /// Writes the row of one revision, or what is left of the keys of its events. A single event
    /// needs no key: its revision finds its version.
    fn fill_revision(
        &self,
        meta: &KeyspaceMeta,
        slot: usize,
        revision: Revision,
        event: Option<usize>,
        chunk: &mut ChunkBuilder,
    ) -> SnapshotSection {
        if revision > meta.revision {
            return SnapshotSection::Keys(slot, None, None);
        }
        let history = &self.keyspaces[slot].history;
        let mut events = history.events(revision);
        let count = events.len();
        chunk.visits += 1;
        let Some(event) = event else {
            let first = events.next().expect("the pin holds every revision's events");
            let time = history.time(revision).expect("the pin holds the revision");
            chunk.add(SnapshotRecord::Revision { index: first.index, time, count });
            return match count {
                1 => SnapshotSection::Revisions(slot, revision.next(), None),
                _ => SnapshotSection::Revisions(slot, revision, Some(0)),
            };
        };
        for (event_index, changed) in events.enumerate().skip(event) {
            chunk.add(SnapshotRecord::EventKey(&changed.kv.key));
            chunk.visits += 1;
            if chunk.is_full() && event_index + 1 < count {
                return SnapshotSection::Revisions(slot, revision, Some(event_index + 1));
            }
        }
        SnapshotSection::Revisions(slot, revision.next(), None)
    }

    fn fill_keys(
        &self,
        meta: &KeyspaceMeta,
        slot: usize,
        last_key: Option<Bytes>,
        last_version: Option<Revision>,
        chunk: &mut ChunkBuilder,
    ) -> SnapshotSection {
        let index = &self.keyspaces[slot].index;
        if let (Some(key), Some(last)) = (&last_key, last_version)
            && let Some(versions) = index.versions(key)
        {
            let last_written = fill_versions(meta, versions.iter(), Some(last), chunk);
            if last_written.is_some() || chunk.is_full() {
                return SnapshotSection::Keys(slot, last_key, last_written);
            }
        }
        for (key, versions) in index.iter_after(last_key.as_deref()) {
            chunk.visits += 1;
            if let Some(last_written) = fill_versions(meta, versions.iter(), None, chunk) {
                return SnapshotSection::Keys(slot, Some(key.clone()), Some(last_written));
            }
            if chunk.is_full() {
                return SnapshotSection::Keys(slot, Some(key.clone()), None);
            }
        }
        let (before, last) = meta.recent_span;
        if last == Position::ZERO {
            return SnapshotSection::Keyspace(slot + 1);
        }
        chunk.add(SnapshotRecord::Streams(before));
        SnapshotSection::Summaries(slot, before)
    }

    /// Writes the newest records of streams after `last`. There are no new ones among them, since each has its
    /// place.
    fn fill_summaries(
        &self,
        meta: &KeyspaceMeta,
        slot: usize,
        last: Position,
        chunk: &mut ChunkBuilder,
    ) -> SnapshotSection {
        let recent = &self.keyspaces[slot].streams.recent;
        let summaries = recent.iter_from(last.next());
        for (position, summary) in
            summaries.take_while(|(position, _)| *position <= meta.recent_span.1)
        {
            chunk.add(SnapshotRecord::Summary(summary));
            chunk.visits += 1;
            if chunk.is_full() {
                return SnapshotSection::Summaries(slot, position);
            }
        }
        SnapshotSection::Streams(slot, None)
    }

    fn fill_streams(
        &self,
        slot: usize,
        after: Option<NameHash>,
        chunk: &mut ChunkBuilder,
    ) -> SnapshotSection {
        for (name, head) in self.keyspaces[slot].streams.heads.iter_pinned(after.as_ref()) {
            chunk.add(SnapshotRecord::Stream(*name, *head));
            chunk.visits += 1;
            if chunk.is_full() {
                return SnapshotSection::Streams(slot, Some(*name));
            }
        }
        SnapshotSection::Keyspace(slot + 1)
    }
}

/// Writes the replies of one session after the number `after`. When the chunk fills up, returns the
/// last number written.
fn fill_replies(
    session: &SessionEntry,
    after: Option<u64>,
    chunk: &mut ChunkBuilder,
) -> Option<u64> {
    let replies = session.replies.iter();
    for reply in replies.skip_while(|reply| Some(reply.sequence) <= after) {
        chunk.add(SnapshotRecord::Reply(reply));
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
    meta: &KeyspaceMeta,
    versions: impl Iterator<Item = &'a alloc::sync::Arc<KeyValue>>,
    last: Option<Revision>,
    chunk: &mut ChunkBuilder,
) -> Option<Revision> {
    let first = meta.first_revision();
    let mut versions = versions.take_while(|kv| kv.mod_revision <= meta.revision).peekable();
    // A key is named once, so that the records are the same wherever chunks end.
    let mut key_written = last.is_some();
    while let Some(kv) = versions.next() {
        let next = versions.peek().map(|next| next.mod_revision);
        // Below the first event a key needs its newest version only, and no tombstone.
        let superseded = next.is_some_and(|next| next < first) || kv.is_tombstone();
        let done = last.is_some_and(|last| kv.mod_revision <= last);
        if done || (kv.mod_revision < first && superseded) {
            continue;
        }
        if !key_written {
            chunk.add(SnapshotRecord::Key(&kv.key));
            key_written = true;
        }
        chunk.add(SnapshotRecord::Version(kv));
        if chunk.is_full() && next.is_some() {
            return Some(kv.mod_revision);
        }
    }
    None
}

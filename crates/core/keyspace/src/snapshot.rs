//! Snapshots of a pinned state, written in chunks while entries continue to apply.
//!
//! Starting a snapshot takes constant time per keyspace. Keys are then read at the pinned revision,
//! like any historical read, and events from the pinned compaction revision on are not freed.
//! Leases, counters and sessions have no history, so they preserve old values on change. If a slow
//! snapshot holds too much memory, the member aborts it rather than block writes.
//!
//! An event is a version with its predecessor, so the history needs only one short row per
//! revision. Restoring relinks the versions and shares them with the index.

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
/// Maximum number of keys and entries visited per chunk, including those that the snapshot omits.
const VISITS_MAX: usize = 4096;

/// The snapshot exceeded the member's hold limits, or another snapshot replaced it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ThisError)]
#[error("the snapshot was aborted; start another one")]
pub struct SnapshotAbortedError;

/// A snapshot in progress: the pinned metadata and the position of the next chunk.
#[derive(Clone, Debug)]
pub struct SnapshotCursor {
    pin_number: u64,
    header: GroupHeader,
    digest: Digest,
    keyspaces: Vec<KeyspaceMeta>,
    section: SnapshotSection,
}

impl SnapshotCursor {
    /// Returns the index of the last entry that the snapshot includes.
    #[must_use]
    pub fn applied_index(&self) -> LogIndex {
        self.header.applied
    }

    /// Returns the digest of the pinned state.
    #[must_use]
    pub fn digest(&self) -> Digest {
        self.digest
    }
}

/// The group-wide part of a snapshot.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct GroupHeader {
    applied: LogIndex,
    clock: Time,
    lease_generation: u64,
    config: KeyspacesConfig,
}

#[derive(Clone, Debug, PartialEq, Eq)]
struct KeyspaceMeta {
    id: KeyspaceId,
    name: String,
    quota_bytes: u64,
    history_budget: Option<HistoryBudget>,
    revision: Revision,
    compaction: Revision,
    /// The bounds of the recent stream records: exclusive start and inclusive end.
    recent_span: (Position, Position),
    retention_state: RetentionState,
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
            retention_state: keyspace.streams.retention_state,
            earlier_gaps: keyspace.streams.earlier_gaps.clone(),
        }
    }

    /// Returns the oldest revision with events.
    fn first_revision(&self) -> Revision {
        self.compaction.max(FIRST_EVENT_REVISION)
    }
}

/// The section to write next, and the resume point within it. Variants are in snapshot order, and a
/// leading `usize` is a keyspace's slot.
#[derive(Clone, Debug)]
enum SnapshotSection {
    Header,
    Leases(Option<LeaseId>),
    Keyspace(usize),
    /// The next revision and, once its row is written, its next event.
    Revisions(usize, Revision, Option<usize>),
    /// The last key written and, if more versions follow, its last version written.
    Keys(usize, Option<Bytes>, Option<Revision>),
    /// The last record summary written.
    Summaries(usize, Position),
    /// The last stream written.
    Streams(usize, Option<NameHash>),
    Attachments(Option<AttachmentKey>),
    Counters(Option<(KeyspaceId, Bytes)>),
    /// The last session and reply written.
    Sessions(Option<(ClientId, Option<u64>)>),
    End,
    Done,
}

struct ChunkBuilder {
    bytes: Vec<u8>,
    bytes_max: usize,
    visits: usize,
}

impl ChunkBuilder {
    /// Ignores the size limit until the first record, so that each chunk makes progress.
    fn is_full(&self) -> bool {
        (self.bytes.len() > 1 && self.bytes.len() >= self.bytes_max) || self.visits >= VISITS_MAX
    }

    fn add(&mut self, record: SnapshotRecord<'_>) {
        record.encode(&mut self.bytes);
    }
}

impl Keyspaces {
    /// Pins the current state for a snapshot, aborting any snapshot in progress.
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
            pin_number: self.pin_count,
            header,
            digest,
            keyspaces,
            section: SnapshotSection::Header,
        }
    }

    /// Returns the next chunk, or `None` at the end. A chunk exceeds `bytes_max` only by its last
    /// key or value, and is shorter if few of the visited keys belong to the snapshot.
    ///
    /// # Errors
    /// Fails if the snapshot was aborted. Earlier chunks must then be discarded.
    pub fn next_chunk(
        &self,
        cursor: &mut SnapshotCursor,
        bytes_max: usize,
    ) -> Result<Option<Vec<u8>>, SnapshotAbortedError> {
        if matches!(cursor.section, SnapshotSection::Done) {
            return Ok(None);
        }
        if self.pin.as_ref().is_none_or(|pin| pin.number != cursor.pin_number) {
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

    /// Releases a snapshot, finished or not, so that its history can be freed.
    pub fn end_snapshot(&mut self, cursor: &SnapshotCursor) {
        if self.pin.as_ref().is_some_and(|pin| pin.number == cursor.pin_number) {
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
                    if meta.retention_state != RetentionState::default() {
                        chunk.add(SnapshotRecord::Retention(&meta.retention_state));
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

    /// Writes the row of one revision, or the remaining keys of its events. A single event needs no
    /// key, because the revision identifies its version.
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
        for (event_index, revision_event) in events.enumerate().skip(event) {
            chunk.add(SnapshotRecord::EventKey(&revision_event.kv.key));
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

    /// Writes the record summaries after `last`, up to the pinned position.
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
    // Write each key once, so that the records do not depend on chunk boundaries.
    let mut key_written = last.is_some();
    while let Some(kv) = versions.next() {
        let next = versions.peek().map(|next| next.mod_revision);
        // Below the first event a key needs its newest version only, and no tombstone.
        let superseded = next.is_some_and(|next| next < first) || kv.is_tombstone();
        let is_written = last.is_some_and(|last| kv.mod_revision <= last);
        if is_written || (kv.mod_revision < first && superseded) {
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

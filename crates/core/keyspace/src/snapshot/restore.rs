//! Rebuilding the state from the chunks of a snapshot.

use alloc::collections::BTreeMap;
use alloc::sync::Arc;
use alloc::vec::Vec;

use synod_base::{Bytes, ClientId, Decode, DecodeError, Digest, LogIndex, Reader, Revision, Time};
use thiserror::Error as ThisError;

use crate::codec::decode_result;
use crate::history::EventHistory;
use crate::index::{KeyIndex, KeyVersions};
use crate::keyspace::Keyspace;
use crate::snapshot::record::{DecodedRecord, VersionFields};
use crate::snapshot::{GroupHeader, KeyspaceMeta, VERSION};
use crate::{Event, HoldLimits, KeyValue, Keyspaces, KeyspacesConfig, LeaseAttachment};

/// An error from restoring a snapshot.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ThisError)]
#[non_exhaustive]
pub enum RestoreError {
    /// The last chunk is missing.
    #[error("the snapshot is truncated; fetch it again")]
    Incomplete,
    /// A chunk failed to decode.
    #[error("the snapshot is damaged: {0}; fetch it again")]
    Malformed(#[from] DecodeError),
    /// The restored state differs from the pinned one.
    #[error(
        "the snapshot's digest is {expected}, but the restored state's is {found}; fetch it again"
    )]
    DigestMismatch {
        /// The digest stored in the snapshot.
        expected: Digest,
        /// The digest of the restored state.
        found: Digest,
    },
}

/// Rebuilds [`Keyspaces`] from snapshot chunks.
#[derive(Debug)]
pub struct KeyspacesRestorer {
    hold_limits: HoldLimits,
    header: Option<GroupHeader>,
    state: Keyspaces,
    builder: Option<KeyspaceBuilder>,
    /// The session that subsequent replies belong to.
    session: Option<ClientId>,
    /// The digest from the end record.
    expected_digest: Option<Digest>,
}

impl KeyspacesRestorer {
    /// Creates a restorer. The replicated configuration comes from the snapshot.
    #[must_use]
    pub fn new(hold_limits: HoldLimits) -> Self {
        let state = Keyspaces::empty(KeyspacesConfig { hold_limits, ..KeyspacesConfig::default() });
        Self {
            hold_limits,
            header: None,
            state,
            builder: None,
            session: None,
            expected_digest: None,
        }
    }

    /// Applies the next chunk.
    ///
    /// # Errors
    /// Fails if the chunk is corrupt or out of order. The restorer must then be discarded.
    pub fn push(&mut self, chunk: &[u8]) -> Result<(), RestoreError> {
        let mut input = Reader::new(chunk);
        if u8::decode(&mut input)? != VERSION {
            return Err(Reader::new(chunk).error("snapshot format version 2").into());
        }
        while input.remaining() > 0 {
            let start = input.clone();
            let record = DecodedRecord::decode(&mut input, self.hold_limits)?;
            self.apply_record(record).map_err(|expected| start.error(expected))?;
        }
        Ok(())
    }

    /// Returns the restored state.
    ///
    /// # Errors
    /// Fails if chunks are missing or the digests differ.
    pub fn finish(self) -> Result<Keyspaces, RestoreError> {
        let expected = self.expected_digest.ok_or(RestoreError::Incomplete)?;
        let found = self.state.digest();
        if expected != found {
            return Err(RestoreError::DigestMismatch { expected, found });
        }
        Ok(self.state)
    }

    /// Applies one record. The error describes the expected input.
    fn apply_record(&mut self, record: DecodedRecord) -> Result<(), &'static str> {
        if self.expected_digest.is_some() {
            return Err("the end");
        }
        if self.header.is_some() == matches!(record, DecodedRecord::Header(_)) {
            return Err("one header, first");
        }
        match record {
            DecodedRecord::Header(header) => {
                self.state.applied = header.applied;
                self.state.clock = header.clock;
                self.state.config = header.config;
                self.state.leases.generation = header.lease_generation;
                self.header = Some(header);
            }
            DecodedRecord::Lease(lease) => self.state.leases.restore(lease),
            DecodedRecord::Keyspace(meta) => {
                self.finish_keyspace()?;
                if meta.compaction > meta.revision || meta.revision >= Revision::new(u64::MAX) {
                    return Err("a compaction revision no newer than the keyspace");
                }
                self.builder = Some(KeyspaceBuilder::new(meta));
            }
            DecodedRecord::HistoryBudget(budget) => {
                self.builder()?.keyspace.history_budget = Some(budget);
            }
            DecodedRecord::Retention(retention_state) => {
                self.builder()?.keyspace.streams.retention_state = retention_state;
            }
            DecodedRecord::EarlierGap(gap) => {
                self.builder()?.keyspace.streams.earlier_gaps.push(gap);
            }
            DecodedRecord::Revision { index, time, count } => {
                self.builder()?.push_revision(index, time, count)?;
            }
            DecodedRecord::EventKey(key) => self.builder()?.push_event_key(key)?,
            DecodedRecord::Key(key) => self.builder()?.push_key(key)?,
            DecodedRecord::Streams(before) => {
                self.builder()?.keyspace.streams.start_restore(before)?;
            }
            DecodedRecord::Summary(summary) => {
                let keyspace = &mut self.builder()?.keyspace;
                keyspace.streams.push(keyspace.id, summary);
            }
            DecodedRecord::Stream(name, head) => {
                let keyspace = &mut self.builder()?.keyspace;
                keyspace.streams.restore_head(keyspace.id, name, head)?;
            }
            DecodedRecord::Tombstone { mod_revision } => {
                self.builder()?.push_tombstone(mod_revision)?;
            }
            DecodedRecord::Version(fields) => self.builder()?.push_version(fields)?,
            DecodedRecord::Attachment((lease, keyspace, key), on_expiry) => {
                self.finish_keyspace()?;
                // The key's bytes are shared with its version.
                let known = self.state.keyspace(keyspace).map_err(|_| "a known keyspace")?;
                let kv = known.index.newest(&key).ok_or("an attachment of a live key")?;
                let key = kv.key.clone();
                self.state.leases.attach(keyspace, &key, LeaseAttachment { lease, on_expiry });
            }
            DecodedRecord::Counter(counter, next) => {
                self.finish_keyspace()?;
                self.state.keyspace(counter.0).map_err(|_| "a known keyspace")?;
                self.state.set_counter(&counter, next);
            }
            DecodedRecord::Session(client, last_used) => {
                self.finish_keyspace()?;
                if last_used > self.state.clock {
                    return Err("a session that was used by the snapshot's time");
                }
                if self.session >= Some(client) {
                    return Err("sessions in the order of their ids");
                }
                self.session = Some(client);
                self.state.sessions.restore(client, last_used);
            }
            DecodedRecord::Reply(reply) => {
                if reply.response.as_ref().is_some_and(|response| decode_result(response).is_err())
                {
                    return Err("a valid response");
                }
                let client = self.session.ok_or("a session before its replies")?;
                if !self.state.sessions.restore_reply(client, reply) {
                    return Err("a session's replies in order, within its window");
                }
            }
            DecodedRecord::End(digest) => {
                self.finish_keyspace()?;
                self.expected_digest = Some(digest);
            }
        }
        Ok(())
    }

    fn builder(&mut self) -> Result<&mut KeyspaceBuilder, &'static str> {
        self.builder.as_mut().ok_or("a keyspace before its parts")
    }

    fn finish_keyspace(&mut self) -> Result<(), &'static str> {
        let Some(builder) = self.builder.take() else { return Ok(()) };
        if builder.meta.id.get() as usize != self.state.keyspaces.len() + 1 {
            return Err("keyspaces in the order of their ids");
        }
        self.state.push_keyspace(builder.finish()?);
        Ok(())
    }
}

/// A keyspace being rebuilt.
#[derive(Debug)]
struct KeyspaceBuilder {
    meta: KeyspaceMeta,
    /// Live keys are counted into this as they are decoded.
    keyspace: Keyspace,
    rows: Vec<RevisionRow>,
    /// The events in history order, filled in as their versions arrive.
    events: Vec<Option<Arc<Event>>>,
    /// Indexes into `events`, for revisions with more than one event.
    event_indexes: BTreeMap<(Revision, Bytes), usize>,
    /// Number of event keys still expected for the last row.
    missing_keys: usize,
    keys: Vec<(Bytes, KeyVersions)>,
    /// The current key, until its first version arrives.
    pending_key: Option<Bytes>,
    tombstone_value: Bytes,
}

#[derive(Debug)]
struct RevisionRow {
    index: LogIndex,
    time: Time,
    start: usize,
    count: usize,
}

impl KeyspaceBuilder {
    fn new(meta: KeyspaceMeta) -> Self {
        let history = EventHistory::new(meta.first_revision());
        let mut keyspace =
            Keyspace::new(meta.id, meta.name.clone(), meta.quota_bytes, meta.revision, history);
        keyspace.compaction = meta.compaction;
        Self {
            meta,
            keyspace,
            rows: Vec::new(),
            events: Vec::new(),
            event_indexes: BTreeMap::new(),
            missing_keys: 0,
            keys: Vec::new(),
            pending_key: None,
            tombstone_value: Bytes::default(),
        }
    }

    fn push_revision(
        &mut self,
        index: LogIndex,
        time: Time,
        count: usize,
    ) -> Result<(), &'static str> {
        if self.missing_keys > 0 || count == 0 {
            return Err("the keys of all events of a revision");
        }
        if self.meta.first_revision().get() + self.rows.len() as u64 > self.meta.revision.get() {
            return Err("no row after the keyspace's revision");
        }
        let start = self.events.len();
        self.rows.push(RevisionRow { index, time, start, count });
        match count {
            1 => self.events.push(None),
            _ => self.missing_keys = count,
        }
        Ok(())
    }

    fn push_event_key(&mut self, key: Bytes) -> Result<(), &'static str> {
        self.missing_keys = self.missing_keys.checked_sub(1).ok_or("a revision before its keys")?;
        let revision = self.meta.first_revision().get() + self.rows.len() as u64 - 1;
        self.event_indexes.insert((Revision::new(revision), key), self.events.len());
        self.events.push(None);
        Ok(())
    }

    fn push_key(&mut self, key: Bytes) -> Result<(), &'static str> {
        match self.keys.last() {
            // Release 0.1.0 repeats the key when its versions continue in a new chunk.
            Some((last, _)) if *last == key => {}
            Some((last, _)) if *last > key => return Err("keys in ascending order"),
            _ => self.pending_key = Some(key),
        }
        Ok(())
    }

    fn push_tombstone(&mut self, mod_revision: Revision) -> Result<(), &'static str> {
        let value = self.tombstone_value.clone();
        let create_revision = Revision::ZERO;
        self.push_version(VersionFields {
            create_revision,
            mod_revision,
            version: 0,
            lease: None,
            value,
        })
    }

    fn push_version(&mut self, fields: VersionFields) -> Result<(), &'static str> {
        let VersionFields { create_revision, mod_revision, version, lease, value } = fields;
        let new_key = self.pending_key.take();
        let key = match (&new_key, self.keys.last()) {
            (Some(key), _) => key.clone(),
            (None, Some((key, _))) => key.clone(),
            (None, None) => return Err("a key before its versions"),
        };
        let kv = Arc::new(KeyValue { key, value, create_revision, mod_revision, version, lease });
        let prev = match new_key {
            Some(key) => {
                self.keys.push((key, KeyVersions::new(Arc::clone(&kv))));
                None
            }
            None => {
                let (_, versions) = self.keys.last_mut().ok_or("a key before its versions")?;
                let prev = Arc::clone(versions.newest());
                if prev.mod_revision >= mod_revision {
                    return Err("versions in ascending order");
                }
                versions.push(Arc::clone(&kv));
                Some(prev)
            }
        };
        let prev = prev.filter(|prev| !prev.is_tombstone());
        if let Some(prev) = &prev {
            self.keyspace.untrack_live(prev);
        }
        if !kv.is_tombstone() {
            self.keyspace.track_live(&kv);
        }
        self.link_event(kv, prev)
    }

    /// Recreates the event that wrote `kv`, unless it was compacted.
    fn link_event(
        &mut self,
        kv: Arc<KeyValue>,
        prev: Option<Arc<KeyValue>>,
    ) -> Result<(), &'static str> {
        let Some(row_index) = kv.mod_revision.get().checked_sub(self.meta.first_revision().get())
        else {
            return Ok(());
        };
        let row = usize::try_from(row_index).ok().and_then(|row_index| self.rows.get(row_index));
        let row = row.ok_or("a version no newer than the keyspace")?;
        let event_index = match row.count {
            1 => row.start,
            _ => {
                let event_key = (kv.mod_revision, kv.key.clone());
                *self.event_indexes.get(&event_key).ok_or("a version that its revision names")?
            }
        };
        let slot = self.events.get_mut(event_index).ok_or("all keys of a revision")?;
        if slot.is_some() {
            return Err("one version per event");
        }
        *slot = Some(Arc::new(Event { index: row.index, kv, prev }));
        Ok(())
    }

    fn finish(self) -> Result<Keyspace, &'static str> {
        let Self { meta, mut keyspace, rows, events, keys, .. } = self;
        let mut events = events.into_iter();
        let mut revision_events = Vec::new();
        for row in &rows {
            for _ in 0..row.count {
                let event = events.next().flatten().ok_or("a version for every event")?;
                revision_events.push(event);
            }
            keyspace.history.push(row.time, &mut revision_events);
        }
        if keyspace.history.next() != meta.revision.next() {
            return Err("a row for every revision");
        }
        keyspace.index = KeyIndex::from_sorted(keys);
        Ok(keyspace)
    }
}

//! One keyspace: its key index, its history, and the writes that keep both in sync.

use alloc::string::String;
use alloc::sync::Arc;
use alloc::vec::Vec;

use synod_base::{Bytes, Digest, Encode, KeyspaceId, LeaseId, LogIndex, Revision, Time};

use crate::history::{EventHistory, FIRST_EVENT_REVISION};
use crate::index::KeyIndex;
use crate::streams::{RetentionState, StreamTable};
use crate::{Error, Event, HistoryBudget, KeyValue};

/// Maximum number of revisions that one entry compacts automatically. This bounds the pause after a
/// long idle period; later entries compact the rest.
const AUTO_COMPACT_STEP: usize = 4096;

/// The key that marks where revisions were skipped.
const SKIP_MARKER_KEY: &[u8; 14] = b"\0synod/skipped";

/// An ordered map of byte keys with dense revisions.
#[derive(Clone, Debug)]
pub(crate) struct Keyspace {
    pub(crate) id: KeyspaceId,
    pub(crate) name: String,
    pub(crate) quota_bytes: u64,
    /// Overrides the group's history budget.
    pub(crate) history_budget: Option<HistoryBudget>,
    pub(crate) revision: Revision,
    pub(crate) compaction: Revision,
    pub(crate) index: KeyIndex,
    pub(crate) history: EventHistory,
    pub(crate) streams: StreamTable,
    /// Number of live keys.
    pub(crate) keys: u64,
    /// Weight of the live keys and of the suffix counters.
    pub(crate) live_bytes: u64,
    /// Events of the revision being written.
    pub(crate) pending: Vec<Arc<Event>>,
    /// Number of events of the newest entry that changed the keyspace.
    pub(crate) last_event_count: usize,
    pub(crate) digest: Digest,
    scratch: Vec<u8>,
    tombstone_value: Bytes,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct KeyspaceStats {
    pub revision: Revision,
    /// The oldest readable revision.
    pub compaction: Revision,
    /// Number of live keys.
    pub keys: u64,
    /// Bytes of live keys, values and their overhead.
    pub live_bytes: u64,
    /// Bytes of the history: superseded versions and the events' overhead.
    pub history_bytes: u64,
    /// Number of revisions whose events are readable.
    pub revisions: u64,
    /// Live plus history bytes allowed; zero for no limit.
    pub quota_bytes: u64,
    /// History bytes compacted but still held on this member for a snapshot, slow watchers
    /// or long reads.
    pub held_bytes: u64,
}

impl Keyspace {
    /// Creates an empty keyspace at `revision`.
    pub(crate) fn new(
        id: KeyspaceId,
        name: String,
        quota_bytes: u64,
        revision: Revision,
        history: EventHistory,
    ) -> Self {
        Self {
            id,
            name,
            quota_bytes,
            history_budget: None,
            revision,
            compaction: Revision::ZERO,
            index: KeyIndex::default(),
            history,
            streams: StreamTable::default(),
            keys: 0,
            live_bytes: 0,
            pending: Vec::new(),
            last_event_count: 0,
            digest: Digest::default(),
            scratch: Vec::new(),
            tombstone_value: Bytes::default(),
        }
    }

    pub(crate) fn stats(&self) -> KeyspaceStats {
        KeyspaceStats {
            revision: self.revision,
            compaction: self.compaction,
            keys: self.keys,
            live_bytes: self.live_bytes,
            history_bytes: self.history_bytes(),
            revisions: self.revisions(),
            quota_bytes: self.quota_bytes,
            held_bytes: self.held_bytes(),
        }
    }

    pub(crate) fn history_bytes(&self) -> u64 {
        self.history.bytes_from(self.compaction)
    }

    /// Returns the bytes that are compacted but not yet trimmed.
    pub(crate) fn held_bytes(&self) -> u64 {
        self.history.bytes_below(self.compaction)
    }

    /// Returns the number of revisions whose events are readable.
    fn revisions(&self) -> u64 {
        let oldest = self.compaction.max(FIRST_EVENT_REVISION);
        self.history.next().get().saturating_sub(oldest.get())
    }

    /// Checks that `requested` is neither compacted nor in the future.
    pub(crate) fn check_readable(&self, requested: Revision) -> Result<(), Error> {
        let (compacted, newest) = (self.compaction, self.revision);
        if requested < compacted {
            return Err(Error::Compacted { requested, compacted });
        }
        if requested > newest {
            return Err(Error::FutureRevision { requested, newest });
        }
        Ok(())
    }

    /// Returns the revision being written, which reads in the same transaction already see.
    pub(crate) fn pending_revision(&self) -> Revision {
        self.revision.next()
    }

    /// Writes a version and returns the previous live one.
    pub(crate) fn put(
        &mut self,
        index: LogIndex,
        key: &Bytes,
        value: Bytes,
        lease: Option<LeaseId>,
    ) -> Option<Arc<KeyValue>> {
        let revision = self.pending_revision();
        let (kv, newest) = self.index.write(key, |newest| {
            let (key, create_revision, version) = match newest {
                Some(newest) if !newest.is_tombstone() => {
                    (newest.key.clone(), newest.create_revision, newest.version + 1)
                }
                Some(tombstone) => (tombstone.key.clone(), revision, 1),
                None => (key.clone(), revision, 1),
            };
            KeyValue { key, value, create_revision, mod_revision: revision, version, lease }
        });
        let prev = newest.filter(|kv| !kv.is_tombstone());
        if let Some(prev) = &prev {
            self.untrack_live(prev);
        }
        self.track_live(&kv);
        self.pending.push(Arc::new(Event { index, kv, prev: prev.clone() }));
        prev
    }

    /// Deletes a live key and returns its last version.
    pub(crate) fn delete(&mut self, index: LogIndex, key: &Bytes) -> Option<Arc<KeyValue>> {
        self.index.newest(key)?;
        let mod_revision = self.pending_revision();
        let value = self.tombstone_value.clone();
        let (kv, prev) = self.index.write(key, |newest| KeyValue {
            key: newest.map_or_else(|| key.clone(), |newest| newest.key.clone()),
            value,
            create_revision: Revision::ZERO,
            mod_revision,
            version: 0,
            lease: None,
        });
        if let Some(prev) = &prev {
            self.untrack_live(prev);
        }
        self.pending.push(Arc::new(Event { index, kv, prev: prev.clone() }));
        prev
    }

    /// Commits the pending events and returns the new revision, or `None` if nothing changed.
    pub(crate) fn commit(&mut self, time: Time) -> Option<Revision> {
        if self.pending.is_empty() {
            return None;
        }
        self.last_event_count = self.pending.len();
        self.history.push(time, &mut self.pending);
        self.revision = self.revision.next();
        Some(self.revision)
    }

    /// Compacts history that exceeds the keyspace's budget, which defaults to `group_budget`.
    /// Returns the compaction revision if it advanced.
    pub(crate) fn enforce_budget(
        &mut self,
        group_budget: &HistoryBudget,
        now: Time,
        feature_level: u32,
    ) -> Option<Revision> {
        let budget = self.history_budget.unwrap_or(*group_budget);
        let capacity = self.history_capacity(feature_level);
        let bytes_max = budget.bytes.min(capacity);
        let mut oldest = self.compaction.max(FIRST_EVENT_REVISION);
        let mut advanced = false;
        for _ in 0..AUTO_COMPACT_STEP {
            let retained = self.history.next().get().saturating_sub(oldest.get());
            // Below feature level 3, the newest `revisions_min` revisions may exceed the capacity.
            // That must stay so, or the state would differ from that of members on the first
            // release.
            let over_capacity = feature_level >= 3 && self.history.bytes_from(oldest) > capacity;
            if retained <= 1 || !over_capacity && retained <= budget.revisions_min {
                break;
            }
            let is_expired =
                self.history.time(oldest).is_some_and(|time| now.since(time) > budget.age);
            if !is_expired && self.history.bytes_from(oldest) <= bytes_max {
                break;
            }
            oldest = oldest.next();
            advanced = true;
        }
        if advanced {
            self.compaction = oldest;
        }
        advanced.then_some(oldest)
    }

    /// Returns the history's share of the quota: half of it, and from feature level 4 on, no more
    /// than the live keys leave free.
    fn history_capacity(&self, feature_level: u32) -> u64 {
        match self.quota_bytes {
            0 => u64::MAX,
            quota if Self::history_is_reclaimable(feature_level) => {
                quota.saturating_sub(self.live_bytes).min(quota / 2)
            }
            quota => quota / 2,
        }
    }

    /// Returns whether history is compacted to free quota for keys. Earlier releases do not do
    /// this.
    fn history_is_reclaimable(feature_level: u32) -> bool {
        feature_level >= 4
    }

    /// Returns the bytes of the quota that are unavailable to new writes.
    pub(crate) fn used_bytes(&self, feature_level: u32) -> u64 {
        match Self::history_is_reclaimable(feature_level) {
            true => self.live_bytes,
            false => self.live_bytes + self.history_bytes(),
        }
    }

    /// Frees up to `budget` events below both the compaction revision and `hold`, and subtracts
    /// their number from `budget`. Returns whether more could be freed.
    pub(crate) fn trim(&mut self, hold: Option<Revision>, budget: &mut usize) -> bool {
        let limit = hold.map_or(self.compaction, |hold| hold.min(self.compaction));
        while *budget > 0 {
            let Some(event) = self.history.pop_below(limit) else { return false };
            *budget -= 1;
            // A newly created key superseded nothing, so skip the index lookup.
            if event.prev.is_some() || event.kv.is_tombstone() {
                self.index.trim(&event.kv.key, event.kv.mod_revision);
            }
        }
        self.history.floor() < limit
    }

    /// Skips `count` revisions and discards the history. Every revision needs an event, so a marker
    /// key is then written and deleted.
    pub(crate) fn skip_revisions(&mut self, count: u64, index: LogIndex, time: Time) {
        self.compact_and_trim(self.history.next());
        self.revision = Revision::new(self.revision.get().saturating_add(count));
        self.history = EventHistory::new(self.revision.next());
        let key = Bytes::from(SKIP_MARKER_KEY);
        self.put(index, &key, Bytes::default(), None);
        self.commit(time);
        self.delete(index, &key);
        self.commit(time);
        self.compact_and_trim(self.revision);
    }

    fn compact_and_trim(&mut self, compaction: Revision) {
        self.compaction = compaction;
        while self.trim(None, &mut { usize::MAX }) {}
    }

    /// Adds a newly live version to the totals and the digest.
    pub(crate) fn track_live(&mut self, kv: &KeyValue) {
        self.keys += 1;
        self.live_bytes += kv.weight();
        key_digest_item(self.id, kv, &mut self.scratch);
        self.digest.add(&self.scratch);
    }

    /// Removes a superseded version from the totals and the digest.
    pub(crate) fn untrack_live(&mut self, kv: &KeyValue) {
        self.keys -= 1;
        self.live_bytes -= kv.weight();
        key_digest_item(self.id, kv, &mut self.scratch);
        self.digest.remove(&self.scratch);
    }

    /// Returns the digest of the live keys, the streams and the keyspace's metadata.
    pub(crate) fn digest(&self) -> Digest {
        let mut digest = self.digest;
        digest.merge(self.streams.digest());
        digest.add(&self.digest_item());
        digest
    }

    fn digest_item(&self) -> Vec<u8> {
        let mut item = alloc::vec![crate::digest::KEYSPACE];
        self.id.encode(&mut item);
        self.name.encode(&mut item);
        self.quota_bytes.encode(&mut item);
        self.revision.encode(&mut item);
        self.compaction.encode(&mut item);
        self.keys.encode(&mut item);
        self.live_bytes.encode(&mut item);
        self.history_bytes().encode(&mut item);
        if let Some(budget) = &self.history_budget {
            budget.encode(&mut item);
        }
        if self.streams.retention_state != RetentionState::default() {
            self.streams.retention_state.encode(&mut item);
        }
        self.streams.earlier_gaps.iter().for_each(|gap| gap.encode(&mut item));
        item
    }

    /// Recomputes the digest from scratch.
    pub(crate) fn recomputed_digest(&self) -> Digest {
        let mut digest = self.streams.recomputed_digest(self.id);
        let mut item = Vec::new();
        for kv in self.index.live(&crate::KeyRange::all()) {
            key_digest_item(self.id, kv, &mut item);
            digest.add(&item);
        }
        digest.add(&self.digest_item());
        digest
    }
}

fn key_digest_item(keyspace: KeyspaceId, kv: &KeyValue, item: &mut Vec<u8>) {
    item.clear();
    item.push(crate::digest::KEY);
    keyspace.encode(item);
    kv.encode(item);
}

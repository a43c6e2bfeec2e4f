//! The keys and sessions at one revision, and the index of each query.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;
use std::sync::Arc;
use std::time::Duration;

use synod_catalog::Stored;
use synod_controller::{CorruptValueError, VersionedRecord};
use synod_store::{Bytes, KeyValue};
use tokio::time::Instant;

use crate::entry::KvEntry;
use crate::keys;
use crate::session::{ConsulSession, LOCK_DELAY_MAX, SessionId};

/// A result that has an index and can be watched.
#[derive(Clone, Copy, Debug)]
pub enum KvQuery<'a> {
    Key(&'a str),
    Tree(&'a str),
    Session(&'a str),
    NodeSessions(&'a str),
    Sessions,
}

#[derive(Default)]
pub struct KvView {
    pub(crate) revision: u64,
    /// By store key. Keys and values share their memory with a member in the same process.
    entries: BTreeMap<Bytes, Arc<KeyValue>>,
    pub(crate) lock_delays: BTreeMap<String, LockDelay>,
    pub(crate) key_tombstones: BTreeMap<String, u64>,
    pub(crate) tree_tombstones: BTreeMap<String, u64>,
    pub(crate) floor: u64,
    sessions: BTreeMap<SessionId, Stored<ConsulSession>>,
    pub(crate) ended_sessions: BTreeMap<SessionId, Stored<ConsulSession>>,
    pub(crate) session_floor: u64,
    /// The lowercased nodes whose agents are alive.
    pub(crate) agents: BTreeSet<String>,
}

/// Marks a key whose holder ended. It is also the tombstone of a key that the session's end deleted.
#[derive(Clone, Copy)]
pub(crate) struct LockDelay {
    pub(crate) revision: u64,
    /// Counted from when this process learned of the end, so that it needs no synchronized clocks.
    pub(crate) until: Instant,
}

impl KvView {
    /// # Errors
    /// Fails if the stored value is unreadable.
    pub fn get(&self, key: &str) -> Result<Option<KvEntry>, CorruptValueError> {
        self.stored(key).map(KvEntry::decode).transpose()
    }

    /// Returns the entries whose keys start with `prefix`, in order.
    ///
    /// # Errors
    /// Fails if a stored value is unreadable.
    pub fn tree(&self, prefix: &str) -> Result<Vec<KvEntry>, CorruptValueError> {
        self.stored_tree(prefix).map(KvEntry::decode).collect()
    }

    #[must_use]
    pub fn session(&self, id: &str) -> Option<(&SessionId, &Stored<ConsulSession>)> {
        self.sessions.get_key_value(&SessionId::parse(id)?)
    }

    pub fn sessions(&self) -> impl Iterator<Item = (&SessionId, &Stored<ConsulSession>)> {
        self.sessions.iter()
    }

    /// Returns an index that rises with every change of the query's result, and never falls.
    #[must_use]
    pub fn index(&self, query: KvQuery<'_>) -> u64 {
        let index = match query {
            KvQuery::Key(key) => match self.stored(key) {
                Some(kv) => kv.mod_revision.get(),
                None => (self.key_tombstones.get(key).copied().into_iter())
                    .chain(self.lock_delays.get(key).map(|delay| delay.revision))
                    .fold(self.enclosing_deletion(key), u64::max),
            },
            KvQuery::Tree(prefix) => (self.stored_tree(prefix).map(|kv| kv.mod_revision.get()))
                .chain(with_prefix(&self.key_tombstones, prefix).map(|(_, index)| *index))
                .chain(with_prefix(&self.tree_tombstones, prefix).map(|(_, index)| *index))
                .chain(with_prefix(&self.lock_delays, prefix).map(|(_, delay)| delay.revision))
                .fold(self.enclosing_deletion(prefix), u64::max),
            KvQuery::Session(id) => SessionId::parse(id)
                .and_then(|id| self.sessions.get(&id).or(self.ended_sessions.get(&id)))
                .map_or(self.session_floor, |session| session.modify_index),
            KvQuery::NodeSessions(node) => self.sessions_index(Some(node)),
            KvQuery::Sessions => self.sessions_index(None),
        };
        index.max(1)
    }

    fn sessions_index(&self, node: Option<&str>) -> u64 {
        (self.sessions.values().chain(self.ended_sessions.values()))
            .filter(|session| node.is_none_or(|node| session.node.eq_ignore_ascii_case(node)))
            .fold(self.session_floor, |index, session| index.max(session.modify_index))
    }

    /// Returns the newest revision at which a tree that contains `key` may have been deleted.
    fn enclosing_deletion(&self, key: &str) -> u64 {
        let trees = (0..=key.len()).filter_map(|len| self.tree_tombstones.get(key.get(..len)?));
        trees.copied().fold(self.floor, u64::max)
    }

    fn stored(&self, key: &str) -> Option<&KeyValue> {
        self.entries.get([keys::ENTRIES, key].concat().as_bytes()).map(|kv| &**kv)
    }

    fn stored_tree(&self, prefix: &str) -> impl Iterator<Item = &KeyValue> {
        let start = keys::join(keys::ENTRIES, prefix);
        let end = keys::prefix_end(&start);
        self.entries.range(start..end).map(|(_, kv)| &**kv)
    }

    /// Applies a new version or a deletion of any key of the keyspace.
    pub(crate) fn apply(&mut self, kv: &Arc<KeyValue>, now: Instant) {
        let Ok(key) = str::from_utf8(&kv.key) else { return };
        let (revision, exists) = (kv.mod_revision.get(), !kv.is_tombstone());
        if key.starts_with(keys::ENTRIES) {
            update(&mut self.entries, kv.key.clone(), exists.then(|| kv.clone()));
        } else if let Some(key) = key.strip_prefix(keys::LOCKS) {
            let delay = keys::decode_number(&kv.value).map_or(LOCK_DELAY_MAX, Duration::from_nanos);
            let delay = LockDelay { revision, until: now + delay };
            update(
                &mut self.lock_delays,
                key.into(),
                (exists && kv.lease.is_none()).then_some(delay),
            );
        } else if let Some(key) = key.strip_prefix(keys::KEY_TOMBSTONES) {
            let index = keys::decode_number(&kv.value).unwrap_or(revision);
            update(&mut self.key_tombstones, key.into(), exists.then_some(index));
        } else if let Some(prefix) = key.strip_prefix(keys::TREE_TOMBSTONES) {
            update(&mut self.tree_tombstones, prefix.into(), exists.then_some(revision));
        } else if let Some(id) = ConsulSession::parse_key(key) {
            self.apply_session(id, kv);
        } else if let Some(node) = key.strip_prefix(keys::AGENTS).map(str::to_ascii_lowercase) {
            if exists {
                self.agents.insert(node);
            } else {
                self.agents.remove(&node);
            }
        } else if key == keys::FLOOR {
            self.floor = revision;
        } else if key == keys::SESSION_FLOOR {
            self.session_floor = revision;
        }
    }

    fn apply_session(&mut self, id: SessionId, kv: &KeyValue) {
        self.sessions.remove(&id);
        self.ended_sessions.remove(&id);
        if kv.is_tombstone() {
            return;
        }
        let map = if kv.lease.is_some() { &mut self.sessions } else { &mut self.ended_sessions };
        let (create_index, modify_index) = (kv.create_revision.get(), kv.mod_revision.get());
        match ConsulSession::decode(&id, &kv.value) {
            Ok(value) => _ = map.insert(id, Stored { value, create_index, modify_index }),
            Err(error) => tracing::warn!(%id, %error, "skipping an unreadable Consul session"),
        }
    }
}

fn update<K: Ord, V>(map: &mut BTreeMap<K, V>, key: K, value: Option<V>) {
    match value {
        Some(value) => map.insert(key, value),
        None => map.remove(&key),
    };
}

pub(crate) fn with_prefix<'a, V>(
    map: &'a BTreeMap<String, V>,
    prefix: &'a str,
) -> impl Iterator<Item = (&'a String, &'a V)> {
    map.range::<str, _>((Bound::Included(prefix), Bound::Unbounded))
        .take_while(move |(key, _)| key.starts_with(prefix))
}

//! A member's copy of the tree's keyspace. With an in-process store it shares the store's keys and
//! values, and costs one pointer per key.

use core::borrow::Borrow;
use core::cmp::Ordering;
use core::ops::Bound;
use std::collections::BTreeSet;
use std::sync::Arc;

use synod_base::{Bytes, Revision, Time, decode_all};
use synod_keyspace::{Event, KeyValue};
use synod_znode::keys::{self, TreeKey};
use synod_znode::{ChangeKind, NodeChange, NodeRecord, SessionEntry, SessionId, TreeKeys};

use crate::expiry::ExpiryTracker;

#[derive(Debug, Default)]
pub(crate) struct Mirror {
    entries: BTreeSet<ByKey>,
    /// Zero until the first snapshot.
    pub(crate) revision: Revision,
    pub(crate) totals: TreeTotals,
    /// Sessions whose ephemeral nodes have yet to be deleted.
    pub(crate) ended_sessions: BTreeSet<SessionId>,
    expiry: ExpiryTracker,
}

#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct TreeTotals {
    pub(crate) nodes: i64,
    pub(crate) ephemerals: i64,
    pub(crate) sessions: i64,
    pub(crate) bytes: i64,
}

impl TreeKeys for Mirror {
    fn get(&self, key: &[u8]) -> Option<&[u8]> {
        self.entries.get(key).map(|entry| &*entry.0.value)
    }
}

impl Mirror {
    pub(crate) fn new(kvs: Vec<Arc<KeyValue>>, revision: Revision) -> Self {
        let mut mirror = Self { revision, ..Self::default() };
        for kv in &kvs {
            mirror.totals.add(kv, 1);
            mirror.index(kv, None);
        }
        mirror.entries = kvs.into_iter().map(ByKey).collect();
        mirror
    }

    pub(crate) fn apply(&mut self, now: Time, kv: &Arc<KeyValue>) {
        let previous = if kv.is_tombstone() {
            self.entries.take(&*kv.key)
        } else {
            self.totals.add(kv, 1);
            self.entries.replace(ByKey(Arc::clone(kv)))
        };
        if let Some(ByKey(previous)) = previous {
            self.totals.add(&previous, -1);
        }
        self.index(kv, Some(now));
    }

    fn index(&mut self, kv: &KeyValue, now: Option<Time>) {
        self.expiry.observe(kv, now);
        if kv.key.starts_with(keys::SESSIONS)
            && let Some(TreeKey::Session(id)) = TreeKey::parse(&kv.key)
        {
            match session_entry(kv) {
                Some(SessionEntry::Ended) => self.ended_sessions.insert(id),
                _ => self.ended_sessions.remove(&id),
            };
        }
    }

    pub(crate) fn session(&self, id: SessionId) -> Option<SessionEntry> {
        session_entry(&self.entries.get(&*keys::session(id))?.0)
    }

    pub(crate) fn with_prefix<'a>(
        &'a self,
        prefix: &'a [u8],
    ) -> impl Iterator<Item = &'a KeyValue> + Clone {
        let from = self.entries.range::<[u8], _>((Bound::Included(prefix), Bound::Unbounded));
        from.map(|entry| &*entry.0).take_while(move |kv| kv.key.starts_with(prefix))
    }

    /// See [`ExpiryTracker::expired`].
    pub(crate) fn expired_nodes(&mut self, now: Time, wall_ms: u64) -> Vec<(String, Revision)> {
        let mut expiry = core::mem::take(&mut self.expiry);
        let expired = expiry.expired(self, now, wall_ms);
        self.expiry = expiry;
        expired
    }
}

/// Returns the steps of the write that made one revision's events.
pub(crate) fn node_changes(events: &[Arc<Event>]) -> Vec<NodeChange> {
    if let Some(multi) = events.iter().find(|event| *event.kv.key == *keys::MULTI) {
        return decode_all(&multi.kv.value).unwrap_or_default();
    }
    let change = |Event { kv, prev, .. }: &Event| {
        let kind = match NodeRecord::decode(&kv.value) {
            None => ChangeKind::Deleted,
            Some(node) if prev.is_none() => ChangeKind::Created { acl: Bytes::from(node.acl.0) },
            Some(node) if node.mzxid == kv.mod_revision => ChangeKind::DataChanged,
            // Only the ACL changed.
            Some(_) => return None,
        };
        let TreeKey::Node(path) = TreeKey::parse(&kv.key)? else { return None };
        Some(NodeChange { path: path.into(), kind })
    };
    let nodes = events.iter().filter(|event| event.kv.key.starts_with(keys::NODES));
    nodes.filter_map(|event| change(event)).collect()
}

fn session_entry(kv: &KeyValue) -> Option<SessionEntry> {
    (!kv.is_tombstone()).then(|| SessionEntry::new(&kv.value, kv.lease, kv.mod_revision))
}

impl TreeTotals {
    fn add(&mut self, kv: &KeyValue, sign: i64) {
        match kv.key.get(..1) {
            Some(keys::EPHEMERALS) => self.ephemerals += sign,
            Some(keys::NODES) => self.nodes += sign,
            Some(keys::SESSIONS) => self.sessions += sign,
            _ => {}
        }
        self.bytes += sign * (kv.key.len() + kv.value.len()) as i64;
    }
}

#[derive(Debug)]
struct ByKey(Arc<KeyValue>);

impl Borrow<[u8]> for ByKey {
    fn borrow(&self) -> &[u8] {
        &self.0.key
    }
}

impl Ord for ByKey {
    fn cmp(&self, other: &Self) -> Ordering {
        self.0.key.cmp(&other.0.key)
    }
}

impl PartialOrd for ByKey {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl PartialEq for ByKey {
    fn eq(&self, other: &Self) -> bool {
        self.0.key == other.0.key
    }
}

impl Eq for ByKey {}

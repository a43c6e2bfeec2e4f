//! A member's copy of the tree's keyspace. With an in-process store it shares the store's keys and
//! values, and costs one pointer per key.

use core::borrow::Borrow;
use core::cmp::Ordering;
use core::ops::Bound;
use std::collections::BTreeSet;
use std::sync::Arc;

use synod_base::{Bytes, Revision, decode_all};
use synod_keyspace::{Event, KeyValue};
use synod_znode::keys::{self, TreeKey};
use synod_znode::{
    ChangeKind, ChildrenRecord, NodeChange, NodeKind, NodeRecord, SessionEntry, SessionId,
    TreeKeys, Znode,
};

#[derive(Debug, Default)]
pub(crate) struct Mirror {
    entries: BTreeSet<ByKey>,
    /// Zero until the first snapshot.
    pub(crate) revision: Revision,
    pub(crate) totals: TreeTotals,
    /// Sessions whose ephemeral nodes have yet to be deleted.
    pub(crate) ended_sessions: BTreeSet<SessionId>,
    /// A superset of the container and TTL nodes that can expire without a further change.
    expiry_candidates: BTreeSet<String>,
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
            mirror.index(kv);
        }
        mirror.entries = kvs.into_iter().map(ByKey).collect();
        mirror
    }

    pub(crate) fn apply(&mut self, kv: &Arc<KeyValue>) {
        let previous = if kv.is_tombstone() {
            self.entries.take(&*kv.key)
        } else {
            self.totals.add(kv, 1);
            self.entries.replace(ByKey(Arc::clone(kv)))
        };
        if let Some(ByKey(previous)) = previous {
            self.totals.add(&previous, -1);
        }
        self.index(kv);
    }

    fn index(&mut self, kv: &KeyValue) {
        let is_relevant = match kv.key.get(..1) {
            Some(keys::CHILDREN) => {
                ChildrenRecord::decode(&kv.value).is_some_and(|it| it.count == 0)
            }
            Some(keys::NODES) => NodeRecord::decode(&kv.value).is_some_and(|it| is_ttl(it.kind)),
            prefix => prefix == Some(keys::SESSIONS),
        };
        match is_relevant.then(|| TreeKey::parse(&kv.key)).flatten() {
            Some(TreeKey::Children(path)) => _ = self.expiry_candidates.insert(path.into()),
            Some(TreeKey::Node(path)) => _ = self.expiry_candidates.insert(path.into()),
            Some(TreeKey::Session(id)) if session_entry(kv) == Some(SessionEntry::Ended) => {
                self.ended_sessions.insert(id);
            }
            Some(TreeKey::Session(id)) => _ = self.ended_sessions.remove(&id),
            Some(TreeKey::Ephemeral(..) | TreeKey::Multi) | None => {}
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

    /// Returns the paths of the container and TTL nodes that are due for deletion.
    pub(crate) fn expired_nodes(&mut self, now_ms: u64) -> Vec<String> {
        let (mut candidates, mut expired) =
            (core::mem::take(&mut self.expiry_candidates), Vec::new());
        candidates.retain(|path| {
            let Some(node) = Znode::read(self, path) else { return false };
            if node.has_expired(now_ms) {
                expired.push(path.clone());
            }
            node.has_expired(u64::MAX)
        });
        self.expiry_candidates = candidates;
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

fn is_ttl(kind: NodeKind) -> bool {
    matches!(kind, NodeKind::Ttl(_))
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

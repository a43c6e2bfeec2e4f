//! Finds the container and TTL nodes that are due for deletion.
//!
//! A TTL runs on this member's monotonic clock, from when it sees the node's data change. A wall
//! clock that jumps therefore deletes nothing early. Only for a node that was loaded from a snapshot
//! does the wall clock tell how much of the TTL has passed.

use core::time::Duration;
use std::collections::{BTreeMap, BTreeSet};

use synod_base::{Revision, Time};
use synod_keyspace::KeyValue;
use synod_znode::keys::{self, TreeKey};
use synod_znode::{ChildrenRecord, NodeKind, NodeRecord, TreeKeys, Znode};

#[derive(Debug, Default)]
pub(crate) struct ExpiryTracker {
    /// Nodes that have lost their last child, and may be containers.
    emptied: BTreeSet<String>,
    /// A superset of the TTL nodes.
    timers: BTreeMap<String, TtlTimer>,
}

#[derive(Clone, Copy, Debug)]
struct TtlTimer {
    mzxid: Revision,
    /// `None` for a loaded node, until the next check.
    deadline: Option<Time>,
}

impl ExpiryTracker {
    /// Notes a key's new version. `now` is `None` if the version comes from a snapshot.
    pub(crate) fn observe(&mut self, kv: &KeyValue, now: Option<Time>) {
        if kv.key.starts_with(keys::CHILDREN)
            && ChildrenRecord::decode(&kv.value).is_some_and(|children| children.count == 0)
            && let Some(TreeKey::Children(path)) = TreeKey::parse(&kv.key)
        {
            self.emptied.insert(path.into());
        } else if kv.key.starts_with(keys::NODES)
            && let Some(NodeRecord { kind: NodeKind::Ttl(ttl_ms), mzxid, .. }) =
                NodeRecord::decode(&kv.value)
            && let Some(TreeKey::Node(path)) = TreeKey::parse(&kv.key)
            && self.timers.get(&*path).is_none_or(|timer| timer.mzxid != mzxid)
        {
            let deadline = now.map(|now| now + Duration::from_millis(ttl_ms));
            self.timers.insert(path.into(), TtlTimer { mzxid, deadline });
        }
    }

    /// Returns the path and `mzxid` of each node that is due. `wall_ms` is the Unix time.
    pub(crate) fn expired(
        &mut self,
        tree: &dyn TreeKeys,
        now: Time,
        wall_ms: u64,
    ) -> Vec<(String, Revision)> {
        let mut expired = Vec::new();
        self.emptied.retain(|path| {
            let is_due =
                |node: &Znode<'_>| node.record.kind == NodeKind::Container && node.may_expire();
            let node = Znode::read(tree, path).filter(is_due);
            node.inspect(|node| expired.push((path.clone(), node.record.mzxid))).is_some()
        });
        self.timers.retain(|path, timer| {
            let Some(node) = Znode::read(tree, path) else { return false };
            let NodeRecord { kind: NodeKind::Ttl(ttl_ms), mtime_ms, .. } = node.record else {
                return false;
            };
            let remaining_ms = ttl_ms.saturating_sub(wall_ms.saturating_sub(mtime_ms));
            let deadline = *timer.deadline.get_or_insert(now + Duration::from_millis(remaining_ms));
            if deadline <= now && node.may_expire() {
                expired.push((path.clone(), timer.mzxid));
            }
            true
        });
        expired
    }
}

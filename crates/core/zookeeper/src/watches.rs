//! The watches of one member's connections.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use synod_base::Bytes;
use synod_znode::{ChangeKind, NodeChange, NodeRecord, TreeKeys, keys, path};

use crate::ConnectionId;
use crate::wire::{EventType, WatchKinds};

#[derive(Debug, Default)]
pub(crate) struct WatchTable {
    by_path: BTreeMap<Arc<str>, BTreeMap<ConnectionId, WatchKinds>>,
    by_connection: BTreeMap<ConnectionId, BTreeSet<Arc<str>>>,
}

/// An event, and the connections whose watches it triggered.
pub(crate) struct Notification<'a> {
    pub(crate) event: EventType,
    pub(crate) path: &'a str,
    /// Only a connection that may read the node gets the event.
    pub(crate) acl: Bytes,
    pub(crate) connections: BTreeSet<ConnectionId>,
}

impl WatchTable {
    pub(crate) fn is_empty(&self) -> bool {
        self.by_path.is_empty()
    }

    /// Returns the numbers of connections with watches, of watched paths, and of their pairs.
    pub(crate) fn counts(&self) -> (usize, usize, usize) {
        let pairs = self.by_connection.values().map(BTreeSet::len).sum();
        (self.by_connection.len(), self.by_path.len(), pairs)
    }

    pub(crate) fn kinds(&self, connection: ConnectionId, path: &str) -> WatchKinds {
        let kinds = self.by_path.get(path).and_then(|watchers| watchers.get(&connection));
        kinds.copied().unwrap_or_default()
    }

    pub(crate) fn add(&mut self, connection: ConnectionId, path: &str, kinds: WatchKinds) {
        let known = self.by_path.get_key_value(path).map(|(path, _)| Arc::clone(path));
        let path = known.unwrap_or_else(|| path.into());
        let watchers = self.by_path.entry(Arc::clone(&path)).or_default();
        let current = watchers.entry(connection).or_default();
        *current = current.with(kinds);
        self.by_connection.entry(connection).or_default().insert(path);
    }

    pub(crate) fn remove(&mut self, connection: ConnectionId, path: &str, kinds: WatchKinds) {
        let Some(watchers) = self.by_path.get_mut(path) else { return };
        let Some(current) = watchers.get_mut(&connection) else { return };
        *current = current.without(kinds);
        if *current != WatchKinds::default() {
            return;
        }
        watchers.remove(&connection);
        if watchers.is_empty() {
            self.by_path.remove(path);
        }
        if let Some(paths) = self.by_connection.get_mut(&connection)
            && paths.remove(path)
            && paths.is_empty()
        {
            self.by_connection.remove(&connection);
        }
    }

    pub(crate) fn remove_connection(&mut self, connection: ConnectionId) {
        for path in self.by_connection.remove(&connection).unwrap_or_default() {
            self.remove(connection, &path, WatchKinds::ANY);
        }
    }

    /// Triggers the watches of one write, in order. `before` is the tree before that write.
    pub(crate) fn trigger_all<'a>(
        &mut self,
        before: &dyn TreeKeys,
        changes: &'a [NodeChange],
    ) -> Vec<Notification<'a>> {
        let (mut notifications, mut created_acls) = (Vec::new(), BTreeMap::new());
        for NodeChange { path, kind } in changes {
            let event = match kind {
                ChangeKind::Created { acl } => {
                    created_acls.insert(path.as_str(), acl);
                    EventType::Created
                }
                ChangeKind::DataChanged => EventType::DataChanged,
                ChangeKind::Deleted => EventType::Deleted,
            };
            let parent = path::parent(path).filter(|_| event != EventType::DataChanged);
            let parent_event = parent.map(|parent| (EventType::ChildrenChanged, parent));
            for (event, path) in [(event, path.as_str())].into_iter().chain(parent_event) {
                let connections = self.trigger(event, path);
                if !connections.is_empty() {
                    let created = created_acls.get(path).map(|acl| Bytes::clone(acl));
                    let acl = created.unwrap_or_else(|| stored_acl(before, path));
                    notifications.push(Notification { event, path, acl, connections });
                }
            }
        }
        notifications
    }

    /// Returns the connections that watch for an event, and removes their one-shot watches.
    fn trigger(&mut self, event: EventType, path: &str) -> BTreeSet<ConnectionId> {
        let one_shot = match event {
            EventType::ChildrenChanged => WatchKinds::CHILDREN,
            EventType::Created | EventType::DataChanged => WatchKinds::DATA,
            EventType::Deleted => WatchKinds::DATA.with(WatchKinds::CHILDREN),
        };
        let mut connections: BTreeSet<_> =
            self.watchers(path, one_shot.with(WatchKinds::PERSISTENT)).collect();
        for connection in &connections {
            self.remove(*connection, path, one_shot);
        }
        if event != EventType::ChildrenChanged {
            for path in [path].into_iter().chain(path::ancestors(path)) {
                connections.extend(self.watchers(path, WatchKinds::RECURSIVE));
            }
        }
        connections
    }

    fn watchers(&self, path: &str, kinds: WatchKinds) -> impl Iterator<Item = ConnectionId> {
        let watchers = self.by_path.get(path).into_iter().flatten();
        watchers.filter(move |(_, watched)| watched.intersects(kinds)).map(|(id, _)| *id)
    }
}

fn stored_acl(tree: &dyn TreeKeys, path: &str) -> Bytes {
    let node = tree.get(&keys::node(path)).and_then(NodeRecord::decode);
    node.unwrap_or_default().acl.to_bytes()
}

//! The uncommitted writes of one revision, over the stored keys.

use alloc::vec;
use alloc::vec::Vec;

use synod_base::{Bytes, Revision};

use crate::{
    AclEntry, ChildrenRecord, Identity, KeyWrite, KeyWrites, NodeKind, NodeRecord, Permissions,
    StoredAcl, TreeKeys, Znode, keys, path,
};

pub(super) struct Transaction<'a> {
    stored: &'a dyn TreeKeys,
    writes: KeyWrites,
    /// The size of all values written so far, including overwritten ones.
    pub(super) written_bytes: usize,
    pub(super) zxid: Revision,
    pub(super) now_ms: u64,
}

impl TreeKeys for Transaction<'_> {
    fn get(&self, key: &[u8]) -> Option<&[u8]> {
        self.writes.get(key).map_or_else(|| self.stored.get(key), KeyWrite::value)
    }
}

impl<'a> Transaction<'a> {
    pub(super) fn new(stored: &'a dyn TreeKeys, zxid: Revision, now_ms: u64) -> Self {
        Self { stored, writes: KeyWrites::new(), written_bytes: 0, zxid, now_ms }
    }

    pub(super) fn into_writes(self) -> KeyWrites {
        self.writes
    }

    pub(super) fn write(&mut self, key: Vec<u8>, write: KeyWrite) {
        self.written_bytes += write.value().map_or(0, <[u8]>::len);
        self.writes.insert(key.into(), write);
    }

    pub(super) fn put_node(&mut self, path: &str, record: Bytes) {
        self.write(keys::node(path), KeyWrite::Put(record));
    }

    pub(super) fn put_children(&mut self, path: &str, children: ChildrenRecord) {
        self.write(keys::children(path), KeyWrite::Put(children.encode()));
    }

    /// Deletes a node without children, and updates its parent.
    pub(super) fn remove_node(&mut self, path: &str) {
        let Some(node) = Znode::read(self, path) else { return };
        if let NodeKind::Ephemeral(session) = node.record.kind {
            self.write(keys::ephemeral(session, path), KeyWrite::Delete);
        }
        self.write(keys::node(path), KeyWrite::Delete);
        self.write(keys::children(path), KeyWrite::Delete);
        let parent = path::parent(path).unwrap_or(path::ROOT);
        if let Some(Znode { children, .. }) = Znode::read(self, parent) {
            let count = children.count.wrapping_sub(1);
            self.put_children(parent, ChildrenRecord { count, pzxid: self.zxid, ..children });
        }
    }

    /// Gives an empty keyspace the nodes of a new ZooKeeper, with the same stats.
    pub(super) fn create_built_in_nodes(&mut self) {
        if self.get(&keys::node(path::ROOT)).is_some() {
            return;
        }
        let node = NodeRecord { data: Some(&[]), ..NodeRecord::default() };
        for path in path::BUILT_IN {
            self.put_node(path, node.encode());
        }
        let read_only =
            vec![AclEntry { permissions: Permissions::READ, identity: Identity::anyone() }];
        let acl = StoredAcl::encode(&read_only);
        let config = NodeRecord { aversion: -1, acl: StoredAcl(&acl), ..node };
        self.put_node(path::CONFIG, config.encode());
        for (path, count) in [(path::ROOT, 1), ("/zookeeper", 2)] {
            self.put_children(path, ChildrenRecord { count, ..ChildrenRecord::default() });
        }
    }
}

//! A summary of each node of the target, which decides what a pass writes and deletes.
//!
//! It holds no data, because every change of a node's data also changes its stat.

use std::collections::{BTreeMap, BTreeSet};

use synod_base::{Revision, checksum};
use synod_operation::{Failure, FailureKind};
use synod_znode::keys::TreeKey;
use synod_znode::{AclEntry, ChildrenRecord, NodeKind, NodeRecord, Stat, StoredAcl, path};

pub(super) struct TargetIndex {
    /// The root of the subtree that is copied.
    pub(super) root: String,
    /// The subtree's nodes. A path sorts before its descendants.
    nodes: BTreeMap<Box<str>, IndexedNode>,
    /// The ancestors of the root that the target has.
    ancestors: BTreeSet<String>,
    /// Container and TTL nodes, which an import cannot overwrite.
    expiring: BTreeSet<String>,
    first_ephemeral: Option<String>,
    /// The number of nodes that a new tree lacks, or has in another version.
    used_count: usize,
}

impl TargetIndex {
    pub(super) fn new(root: &str) -> Self {
        Self {
            root: root.into(),
            nodes: BTreeMap::new(),
            ancestors: BTreeSet::new(),
            expiring: BTreeSet::new(),
            first_ephemeral: None,
            used_count: 0,
        }
    }

    /// Adds a key of the target.
    pub(super) fn load(&mut self, key: &[u8], value: &[u8]) {
        match TreeKey::parse(key) {
            Some(TreeKey::Node(path)) => {
                if let Some(record) = NodeRecord::decode(value) {
                    self.load_node(&path, record);
                }
            }
            Some(TreeKey::Children(path)) => {
                if let (Some(node), Some(ChildrenRecord { creates, pzxid, .. })) =
                    (self.nodes.get_mut(path), ChildrenRecord::decode(value))
                {
                    node.state = NodeState { creates, pzxid, ..node.state };
                }
            }
            _ => {}
        }
    }

    fn load_node(&mut self, path: &str, record: NodeRecord<'_>) {
        if !self.covers(path) {
            if path::ancestors(&self.root).any(|ancestor| ancestor == path) {
                self.ancestors.insert(path.into());
            }
            return;
        }
        match record.kind {
            NodeKind::Container | NodeKind::Ttl(_) => _ = self.expiring.insert(path.into()),
            NodeKind::Ephemeral(_) => _ = self.first_ephemeral.get_or_insert_with(|| path.into()),
            NodeKind::Persistent => {}
        }
        let is_new = path::BUILT_IN.contains(&path) && (record.version, record.aversion) == (0, 0);
        self.used_count += usize::from(!is_new);
        let state = NodeState { hash: hash(record), creates: 0, pzxid: record.czxid };
        self.nodes.insert(path.into(), IndexedNode { state, is_seen: false, is_written: false });
    }

    /// Returns whether the migration copies the node at `path`.
    pub(super) fn covers(&self, path: &str) -> bool {
        let rest = path.strip_prefix(self.root.trim_end_matches('/'));
        path != path::CONFIG && rest.is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
    }

    /// Refuses to change a subtree that is in use.
    pub(super) fn check_overwrite(
        &self,
        replace: bool,
        is_source_empty: bool,
    ) -> Result<(), Failure> {
        let Self { root, used_count, .. } = self;
        let has_descendants = || self.removable().any(|(path, _)| path != root);
        let problem = if let Some(path) = &self.first_ephemeral {
            format!(
                "a client of the target holds the ephemeral node {path:?}; stop that client or \
                 narrow --prefix"
            )
        } else if *used_count > 0 && !replace {
            format!(
                "the target already has {used_count} nodes in {root:?}; add --replace to overwrite \
                 them and to delete nodes that the source lacks. This also resumes an interrupted \
                 migration"
            )
        } else if is_source_empty && has_descendants() {
            format!(
                "the source has no nodes below {root:?}, but the target has; if source and target \
                 are not swapped, delete those nodes first"
            )
        } else {
            return Ok(());
        };
        Err(Failure::new(FailureKind::Conflict, format!("nothing was copied: {problem}")))
    }

    /// Returns the ancestors of the root that the target lacks, parents first.
    pub(super) fn missing_ancestors(&self) -> Vec<String> {
        let is_missing =
            |path: &&str| !path::BUILT_IN.contains(path) && !self.ancestors.contains(*path);
        let mut missing: Vec<_> =
            path::ancestors(&self.root).filter(is_missing).map(String::from).collect();
        missing.reverse();
        missing
    }

    /// Records that the source has this node. Returns whether the target has it in the same state.
    pub(super) fn visit(&mut self, path: &str, stat: &Stat, acl: &[AclEntry]) -> bool {
        self.nodes.get_mut(path).is_some_and(|node| {
            node.is_seen = true;
            node.state == NodeState::new(stat, acl)
        })
    }

    pub(super) fn on_written(&mut self, path: &str, stat: &Stat, acl: &[AclEntry]) {
        if self.covers(path) {
            let state = NodeState::new(stat, acl);
            self.nodes.insert(path.into(), IndexedNode { state, is_seen: true, is_written: true });
        }
    }

    pub(super) fn start_pass(&mut self) {
        self.nodes.values_mut().for_each(|node| node.is_seen = false);
    }

    /// Forgets and returns the nodes that the current pass has not visited, children first.
    pub(super) fn take_unvisited(&mut self) -> Vec<String> {
        self.take(|_, node| !node.is_seen)
    }

    /// Forgets and returns the container and TTL nodes and their descendants, children first.
    pub(super) fn take_expiring(&mut self) -> Vec<String> {
        let expiring = std::mem::take(&mut self.expiring);
        self.take(|path, _| path::ancestors(path).chain([path]).any(|it| expiring.contains(it)))
    }

    /// Returns the remaining parents of deleted nodes.
    pub(super) fn parents_of(&self, removed: &[String]) -> Vec<String> {
        let parents: BTreeSet<_> = removed.iter().filter_map(|path| path::parent(path)).collect();
        parents.into_iter().filter(|path| self.nodes.contains_key(*path)).map(Into::into).collect()
    }

    /// Returns the numbers of written and of unchanged nodes.
    pub(super) fn counts(&self) -> (usize, usize) {
        let written = self.nodes.values().filter(|node| node.is_written).count();
        (written, self.nodes.len() - written)
    }

    fn removable(&self) -> impl DoubleEndedIterator<Item = (&str, &IndexedNode)> {
        let nodes = self.nodes.iter().map(|(path, node)| (&**path, node));
        nodes.filter(|(path, _)| !path::BUILT_IN.contains(path))
    }

    fn take(&mut self, is_taken: impl Fn(&str, &IndexedNode) -> bool) -> Vec<String> {
        let taken = self.removable().rev().filter(|(path, node)| is_taken(path, node));
        let paths: Vec<String> = taken.map(|(path, _)| path.into()).collect();
        for path in &paths {
            self.nodes.remove(&**path);
            // A deletion gives the parent a zxid of the target, so the parent must be written again.
            if let Some(parent) = path::parent(path).and_then(|path| self.nodes.get_mut(path)) {
                parent.state.pzxid = Revision::new(u64::MAX);
            }
        }
        paths
    }
}

struct IndexedNode {
    state: NodeState,
    /// Whether the current pass has found the node in the source.
    is_seen: bool,
    is_written: bool,
}

/// The fields that an import preserves. The number of children is not one, because ephemeral
/// children are not copied.
#[derive(Clone, Copy, PartialEq)]
struct NodeState {
    hash: u64,
    creates: i32,
    pzxid: Revision,
}

impl NodeState {
    fn new(stat: &Stat, acl: &[AclEntry]) -> Self {
        let Stat { czxid, mzxid, ctime_ms, mtime_ms, version, aversion, pzxid, .. } = *stat;
        let (kind, acl) = (NodeKind::Persistent, StoredAcl::encode(acl));
        let (acl, data) = (StoredAcl(&acl), None);
        let record =
            NodeRecord { kind, czxid, mzxid, ctime_ms, mtime_ms, version, aversion, acl, data };
        Self { hash: hash(record), creates: stat.creates(), pzxid }
    }
}

fn hash(record: NodeRecord<'_>) -> u64 {
    checksum(0, &NodeRecord { data: None, ..record }.encode())
}

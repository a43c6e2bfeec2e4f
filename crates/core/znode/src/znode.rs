//! A node as clients see it.

use synod_base::Revision;

use crate::{ChildrenRecord, NodeKind, NodeRecord, TreeKeys, keys};

/// Both records of a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Znode<'a> {
    pub record: NodeRecord<'a>,
    pub children: ChildrenRecord,
}

impl<'a> Znode<'a> {
    #[must_use]
    pub fn read(tree: &'a dyn TreeKeys, path: &str) -> Option<Self> {
        let record = NodeRecord::decode(tree.get(&keys::node(path))?)?;
        Some(Self::new(record, tree.get(&keys::children(path))))
    }

    /// Combines a node's record with the value of its [`keys::children`] key, if it has one.
    #[must_use]
    pub fn new(record: NodeRecord<'a>, children: Option<&[u8]>) -> Self {
        let unused = ChildrenRecord { creates: 0, count: 0, pzxid: record.czxid };
        Self { record, children: children.and_then(ChildrenRecord::decode).unwrap_or(unused) }
    }

    #[must_use]
    pub fn stat(&self) -> Stat {
        let Self { record, children } = self;
        Stat {
            czxid: record.czxid,
            mzxid: record.mzxid,
            ctime_ms: record.ctime_ms,
            mtime_ms: record.mtime_ms,
            version: record.version,
            cversion: children.creates.wrapping_mul(2).wrapping_sub(children.count),
            aversion: record.aversion,
            ephemeral_owner: match record.kind {
                NodeKind::Ephemeral(session) => session.get(),
                // ZooKeeper shows these as persistent too.
                NodeKind::Container | NodeKind::Persistent | NodeKind::Ttl(_) => 0,
            },
            data_length: record.data.map_or(0, |data| data.len() as i32),
            num_children: children.count,
            pzxid: children.pzxid,
        }
    }

    /// Returns whether this is a container that has lost its last child, or a TTL node without
    /// children.
    #[must_use]
    pub fn may_expire(&self) -> bool {
        self.children.count == 0
            && match self.record.kind {
                NodeKind::Container => self.children.creates != 0,
                NodeKind::Ttl(_) => true,
                NodeKind::Ephemeral(_) | NodeKind::Persistent => false,
            }
    }
}

/// ZooKeeper's `Stat`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Stat {
    pub czxid: Revision,
    pub mzxid: Revision,
    pub ctime_ms: u64,
    pub mtime_ms: u64,
    pub version: i32,
    /// The number of creations and deletions of children.
    pub cversion: i32,
    pub aversion: i32,
    pub ephemeral_owner: u64,
    pub data_length: i32,
    pub num_children: i32,
    pub pzxid: Revision,
}

impl Stat {
    /// Returns the node's next sequence number. `cversion` holds only its low 31 bits.
    #[must_use]
    pub fn creates(&self) -> i32 {
        (self.cversion.wrapping_add(self.num_children).cast_unsigned() / 2).cast_signed()
    }
}

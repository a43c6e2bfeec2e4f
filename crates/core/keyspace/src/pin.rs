//! The revisions that a running snapshot protects from being freed.

use alloc::vec::Vec;

use synod_base::{KeyspaceId, Revision};

/// What the state keeps for a running snapshot.
#[derive(Clone, Debug)]
pub(crate) struct SnapshotPin {
    pub(crate) number: u64,
    pub(crate) holds: Vec<Revision>,
}

impl SnapshotPin {
    /// The revision of `keyspace` below which events may be freed; `None` when it is younger than
    /// the pin.
    pub(crate) fn hold(&self, keyspace: KeyspaceId) -> Option<Revision> {
        self.holds.get(keyspace.get() as usize - 1).copied()
    }
}

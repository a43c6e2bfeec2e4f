//! The revisions that a running snapshot protects from being freed.

use alloc::vec::Vec;

use synod_base::{KeyspaceId, Revision};

/// The oldest revision of each keyspace that a snapshot in progress needs.
#[derive(Clone, Debug)]
pub(crate) struct SnapshotPin {
    pub(crate) number: u64,
    pub(crate) holds: Vec<Revision>,
}

impl SnapshotPin {
    /// Returns the revision of `keyspace` below which events may be freed, or `None` if the
    /// keyspace was created after the pin.
    pub(crate) fn hold(&self, keyspace: KeyspaceId) -> Option<Revision> {
        self.holds.get(keyspace.get() as usize - 1).copied()
    }
}

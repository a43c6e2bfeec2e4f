//! The interface between the tree and the keyspace that holds it.

use alloc::collections::BTreeMap;
use alloc::vec::Vec;

use synod_base::{Bytes, LeaseId, Revision};

use crate::SessionRecord;

/// Read access to the tree's keys.
pub trait TreeKeys {
    fn get(&self, key: &[u8]) -> Option<&[u8]>;
}

/// The keyspace that a command changes.
pub trait TreeStorage: TreeKeys {
    fn revision(&self) -> Revision;

    fn session(&self, key: &[u8]) -> Option<SessionEntry>;

    fn has_lease(&self, lease: LeaseId) -> bool;

    fn keys_with_prefix(&self, prefix: &[u8]) -> Vec<Bytes>;

    /// Returns whether the keyspace's quota allows `writes`.
    fn has_capacity(&self, writes: &KeyWrites) -> bool;

    /// Applies `writes` as the next revision. Without any effect, the revision stays.
    fn commit(&mut self, writes: KeyWrites);
}

/// The net effect of one write.
pub type KeyWrites = BTreeMap<Bytes, KeyWrite>;

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum KeyWrite {
    Delete,
    Put(Bytes),
    /// Also attaches the key to a lease, whose end detaches it.
    PutLeased(Bytes, LeaseId),
}

impl KeyWrite {
    #[must_use]
    pub fn value(&self) -> Option<&[u8]> {
        match self {
            Self::Delete => None,
            Self::Put(value) | Self::PutLeased(value, _) => Some(value),
        }
    }
}

/// The state of a session's key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SessionEntry {
    /// The session's ephemeral nodes still await their deletion.
    Ended,
    Live {
        record: SessionRecord,
        /// The revision at which the session's current connection took it.
        epoch: Revision,
    },
}

impl SessionEntry {
    #[must_use]
    pub fn new(value: &[u8], lease: Option<LeaseId>, mod_revision: Revision) -> Self {
        match (SessionRecord::decode(value), lease) {
            (Some(record), Some(_)) => Self::Live { record, epoch: mod_revision },
            _ => Self::Ended,
        }
    }
}

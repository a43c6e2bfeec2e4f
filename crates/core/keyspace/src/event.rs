//! Key versions and change events.

use alloc::sync::Arc;

use synod_base::{Bytes, LeaseId, LogIndex, Revision};

/// One version of one key. Immutable and shared by index, history and readers.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KeyValue {
    pub key: Bytes,
    /// The value; empty in a tombstone.
    pub value: Bytes,
    /// The revision that created the key; zero in a tombstone.
    pub create_revision: Revision,
    /// The revision that wrote this version.
    pub mod_revision: Revision,
    /// 1 for a new key, one more per put; 0 in a tombstone.
    pub version: u64,
    /// The attached lease, if any.
    pub lease: Option<LeaseId>,
}

/// Memory overhead of a version: the struct, its reference counts, the key and value headers, and
/// its index entry.
pub(crate) const VERSION_OVERHEAD: u64 = 192;

impl KeyValue {
    /// Returns the bytes charged to the quota: key, value, and a fixed overhead that approximates
    /// memory use.
    #[must_use]
    pub fn weight(&self) -> u64 {
        weight(self.key.len(), self.value.len())
    }

    /// Returns whether this version marks a deletion.
    #[must_use]
    pub fn is_tombstone(&self) -> bool {
        self.version == 0
    }
}

/// Returns the bytes charged to the quota for a key and value of these lengths.
pub(crate) fn weight(key_len: usize, value_len: usize) -> u64 {
    key_len as u64 + value_len as u64 + VERSION_OVERHEAD
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum EventKind {
    /// The key was deleted, explicitly or with its lease.
    Delete,
    /// The key was created or changed.
    Put,
}

/// A change of one key, as the history keeps it and watchers see it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Event {
    /// The log entry that caused the event. Monotonic across the group's keyspaces, but not dense.
    pub index: LogIndex,
    /// The new version; a tombstone for a deletion.
    pub kv: Arc<KeyValue>,
    /// The previous version, if any.
    pub prev: Option<Arc<KeyValue>>,
}

impl Event {
    #[must_use]
    pub fn kind(&self) -> EventKind {
        if self.kv.is_tombstone() { EventKind::Delete } else { EventKind::Put }
    }
}

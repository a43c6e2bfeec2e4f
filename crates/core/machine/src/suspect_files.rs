//! Tracks record files that may be corrupt. Readers report them, and the repair module verifies
//! them.

use alloc::collections::BTreeSet;

use synod_base::{KeyspaceId, Position};

/// Identifies a record file by its keyspace and first position.
pub(crate) type RecordFileKey = (KeyspaceId, Position);

#[derive(Debug, Default)]
pub(crate) struct SuspectFiles {
    /// Files to verify once they are full.
    pending: BTreeSet<RecordFileKey>,
    /// Corrupt files that no other member has.
    lost: BTreeSet<RecordFileKey>,
}

impl SuspectFiles {
    /// Queues files for verification, unless they are known to be lost.
    pub(crate) fn add(&mut self, files: impl IntoIterator<Item = RecordFileKey>) {
        self.pending.extend(files.into_iter().filter(|file| !self.lost.contains(file)));
    }

    pub(crate) fn pending(&self) -> &BTreeSet<RecordFileKey> {
        &self.pending
    }

    /// Dequeues a file when its verification starts.
    pub(crate) fn remove(&mut self, file: RecordFileKey) {
        self.pending.remove(&file);
    }

    /// Marks a file as unrepairable, so that it is not verified again.
    pub(crate) fn mark_lost(&mut self, file: RecordFileKey) {
        self.lost.insert(file);
    }
}

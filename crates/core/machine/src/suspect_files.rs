//! Which files of records may be damaged. Whoever reads one notes it here, and the repairs look.

use alloc::collections::BTreeSet;

use synod_base::{KeyspaceId, Position};

/// Names a file of records: its keyspace and its first record.
pub(crate) type RecordFileKey = (KeyspaceId, Position);

#[derive(Debug, Default)]
pub(crate) struct SuspectFiles {
    /// Files that are to be read once they are full.
    pending: BTreeSet<RecordFileKey>,
    /// Files that nobody else has.
    lost: BTreeSet<RecordFileKey>,
}

impl SuspectFiles {
    /// These may be damaged.
    pub(crate) fn add(&mut self, files: impl IntoIterator<Item = RecordFileKey>) {
        self.pending.extend(files.into_iter().filter(|file| !self.lost.contains(file)));
    }

    pub(crate) fn pending(&self) -> &BTreeSet<RecordFileKey> {
        &self.pending
    }

    /// The file is being looked at.
    pub(crate) fn remove(&mut self, file: RecordFileKey) {
        self.pending.remove(&file);
    }

    /// The file is damaged and nobody can send it, so looking again is of no use.
    pub(crate) fn mark_lost(&mut self, file: RecordFileKey) {
        self.lost.insert(file);
    }
}

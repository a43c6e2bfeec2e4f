//! The durable snapshots that a member retains.
//!
//! A member keeps two snapshots, and the log from the older one on. If the newer one is corrupt,
//! the older one and the log still hold everything.

use alloc::vec::Vec;
use core::mem;
use core::time::Duration;

use synod_base::{LogIndex, Time};
use synod_wal::{DiskOp, FileName};

use crate::records::RecordFile;
use crate::snapshot::SnapshotFile;

const RETAINED_COUNT: usize = 2;

/// An older snapshot is kept for this long after a chunk was sent, so that the follower need not
/// restart its transfer.
const TRANSFER_GRACE: Duration = Duration::from_secs(30);

#[derive(Debug)]
pub(crate) struct RetainedSnapshots {
    /// Oldest first.
    snapshots: Vec<RetainedSnapshot>,
    /// Files to remove once the next snapshot is durable.
    stale: Vec<FileName>,
}

#[derive(Debug)]
pub(crate) struct RetainedSnapshot {
    pub(crate) index: LogIndex,
    /// `None` if the snapshot was found at startup but not read.
    pub(crate) file: Option<SnapshotFile>,
    /// The last time a chunk was read for a follower.
    pub(crate) last_sent: Option<Time>,
}

impl RetainedSnapshot {
    pub(crate) fn new(index: LogIndex, file: Option<SnapshotFile>) -> Self {
        Self { index, file, last_sent: None }
    }

    fn is_in_transfer(&self, now: Time) -> bool {
        self.last_sent.is_some_and(|sent_at| now.since(sent_at) < TRANSFER_GRACE)
    }
}

impl RetainedSnapshots {
    /// Retains the newest intact snapshots of `found`, which is in ascending order, and marks the
    /// rest as stale. `base` is the snapshot that was loaded.
    pub(crate) fn new(
        found: Vec<LogIndex>,
        corrupt: &[FileName],
        base: Option<SnapshotFile>,
    ) -> Self {
        let is_corrupt = |index: &LogIndex| corrupt.contains(&FileName::Snapshot(*index));
        let (corrupt, mut retained): (Vec<_>, Vec<_>) = found.into_iter().partition(is_corrupt);
        let stale = retained.drain(..retained.len().saturating_sub(RETAINED_COUNT));
        let stale = stale.chain(corrupt).map(FileName::Snapshot).collect();
        let retained =
            retained.into_iter().map(|index| RetainedSnapshot::new(index, None)).collect();
        let mut snapshots = Self { snapshots: retained, stale };
        if let Some(retained) =
            base.as_ref().and_then(|base| snapshots.get_mut(base.meta.position.index))
        {
            retained.file = base;
        }
        snapshots
    }

    /// Returns the file name for a snapshot at `index`, unless a retained snapshot uses it.
    pub(crate) fn unused_name(&self, index: LogIndex) -> Option<FileName> {
        self.snapshots
            .iter()
            .all(|retained| retained.index != index)
            .then_some(FileName::Snapshot(index))
    }

    pub(crate) fn file(&self, index: LogIndex) -> Option<&SnapshotFile> {
        self.snapshots.iter().find(|retained| retained.index == index)?.file.as_ref()
    }

    pub(crate) fn get_mut(&mut self, index: LogIndex) -> Option<&mut RetainedSnapshot> {
        self.snapshots.iter_mut().find(|retained| retained.index == index)
    }

    /// Adds a durable snapshot, replacing any at the same index.
    pub(crate) fn insert(&mut self, retained: RetainedSnapshot) {
        self.snapshots.retain(|other| other.index != retained.index);
        let slot = self.snapshots.partition_point(|other| other.index < retained.index);
        self.snapshots.insert(slot, retained);
    }

    /// Schedules an obsolete snapshot for removal once the next one is durable.
    pub(crate) fn remove_later(&mut self, index: LogIndex) {
        self.stale.push(FileName::Snapshot(index));
    }

    /// Stops tracking a snapshot that turned out to be corrupt.
    pub(crate) fn on_corrupt(&mut self, index: LogIndex) {
        self.snapshots.retain(|retained| retained.index != index);
    }

    /// Returns the record files that the snapshots reference, or `None` if some snapshot was not
    /// read.
    pub(crate) fn records_needed(&self) -> Option<Vec<RecordFile>> {
        let mut needed = Vec::new();
        for retained in &self.snapshots {
            needed.extend_from_slice(&retained.file.as_ref()?.records);
        }
        Some(needed)
    }

    /// Returns the size of the newest snapshot without its record files, or zero if unknown.
    pub(crate) fn newest_len(&self) -> u64 {
        let newest = self.snapshots.last().and_then(|retained| retained.file.as_ref());
        newest.and_then(|file| file.frame_ends.last()).copied().unwrap_or(0)
    }

    pub(crate) fn newest(&self) -> Option<LogIndex> {
        self.snapshots.last().map(|retained| retained.index)
    }

    /// Returns the operations that remove obsolete snapshots.
    pub(crate) fn remove_old(&mut self, now: Time) -> Vec<DiskOp> {
        let excess = self.snapshots.len().saturating_sub(RETAINED_COUNT);
        let mut visited = 0;
        let stale = &mut self.stale;
        self.snapshots.retain(|retained| {
            visited += 1;
            let keep = visited > excess || retained.is_in_transfer(now);
            if !keep {
                stale.push(FileName::Snapshot(retained.index));
            }
            keep
        });
        // A snapshot that replaced a corrupt one has the same name, and must stay.
        let retained = &self.snapshots;
        let is_retained = |file: &FileName| {
            retained.iter().any(|retained| FileName::Snapshot(retained.index) == *file)
        };
        let stale = mem::take(&mut self.stale).into_iter().filter(|file| !is_retained(file));
        let mut ops: Vec<DiskOp> = stale.map(|file| DiskOp::Remove { file }).collect();
        if !ops.is_empty() {
            ops.push(DiskOp::SyncDirectory);
        }
        ops
    }

    /// Marks all snapshots as stale except `newest` and any in transfer. Returns whether it marked
    /// any.
    pub(crate) fn retain_only(&mut self, newest: LogIndex, now: Time) -> bool {
        let count = self.snapshots.len();
        let stale = &mut self.stale;
        self.snapshots.retain(|retained| {
            let keep = retained.index == newest || retained.is_in_transfer(now);
            if !keep {
                stale.push(FileName::Snapshot(retained.index));
            }
            keep
        });
        self.snapshots.len() < count
    }

    /// Returns the index of the second newest snapshot, up to which the log is no longer needed.
    pub(crate) fn log_needed_after(&self) -> Option<LogIndex> {
        let slot = self.snapshots.len().checked_sub(RETAINED_COUNT)?;
        Some(self.snapshots[slot].index)
    }
}

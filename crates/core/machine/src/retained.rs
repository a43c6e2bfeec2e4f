//! The snapshots that are durable.
//!
//! Two are kept, and the log from the older one on: should the newer one turn out to be damaged, the
//! older one and the log still hold everything.

use alloc::vec::Vec;
use core::mem;
use core::time::Duration;

use synod_base::{LogIndex, Time};
use synod_wal::{DiskOp, FileName};

use crate::records::RecordFile;
use crate::snapshot::SnapshotFile;

const RETAINED_COUNT: usize = 2;

/// A snapshot that a follower was given a part of so recently is kept beside them: losing it would
/// make the follower start over.
const TRANSFER_GRACE: Duration = Duration::from_secs(30);

#[derive(Debug)]
pub(crate) struct RetainedSnapshots {
    /// Oldest first.
    snapshots: Vec<RetainedSnapshot>,
    /// Files that go when the next snapshot is durable.
    stale: Vec<FileName>,
}

/// A durable snapshot.
#[derive(Debug)]
pub(crate) struct RetainedSnapshot {
    pub(crate) index: LogIndex,
    /// `None` for one that was found at the start and not read.
    pub(crate) file: Option<SnapshotFile>,
    /// When a part of it was last read for a follower.
    pub(crate) last_sent: Option<Time>,
}

impl RetainedSnapshot {
    pub(crate) fn new(index: LogIndex, file: Option<SnapshotFile>) -> Self {
        Self { index, file, last_sent: None }
    }

    fn is_in_transfer(&self, now: Time) -> bool {
        self.last_sent.is_some_and(|read| now.since(read) < TRANSFER_GRACE)
    }
}

impl RetainedSnapshots {
    /// Of the snapshots `found` at the start, ascending, keeps the newest that are not `damaged`; others are leftovers.
    /// `base` is the one that the state started from.
    pub(crate) fn new(
        found: Vec<LogIndex>,
        corrupt: &[FileName],
        base: Option<SnapshotFile>,
    ) -> Self {
        let is_damaged = |index: &LogIndex| corrupt.contains(&FileName::Snapshot(*index));
        let (corrupt, mut retained): (Vec<_>, Vec<_>) = found.into_iter().partition(is_damaged);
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

    /// The name of a snapshot at `index`, unless a kept one has it.
    pub(crate) fn unused_name(&self, index: LogIndex) -> Option<FileName> {
        self.snapshots
            .iter()
            .all(|retained| retained.index != index)
            .then_some(FileName::Snapshot(index))
    }

    pub(crate) fn file(&self, index: LogIndex) -> Option<&SnapshotFile> {
        self.snapshots.iter().find(|retained| retained.index == index)?.file.as_ref()
    }

    /// The durable snapshot at `index`.
    pub(crate) fn get_mut(&mut self, index: LogIndex) -> Option<&mut RetainedSnapshot> {
        self.snapshots.iter_mut().find(|retained| retained.index == index)
    }

    /// A snapshot has become durable. It takes the place of one at the same entry.
    pub(crate) fn insert(&mut self, retained: RetainedSnapshot) {
        self.snapshots.retain(|other| other.index != retained.index);
        let slot = self.snapshots.partition_point(|other| other.index < retained.index);
        self.snapshots.insert(slot, retained);
    }

    /// A snapshot that is of no use goes with the next that is durable.
    pub(crate) fn remove_later(&mut self, index: LogIndex) {
        self.stale.push(FileName::Snapshot(index));
    }

    /// A durable snapshot turned out to be damaged.
    pub(crate) fn on_corrupt(&mut self, index: LogIndex) {
        self.snapshots.retain(|retained| retained.index != index);
    }

    /// The files of records that snapshots need; `None` when one was not read.
    pub(crate) fn records_needed(&self) -> Option<Vec<RecordFile>> {
        let mut needed = Vec::new();
        for retained in &self.snapshots {
            needed.extend_from_slice(&retained.file.as_ref()?.records);
        }
        Some(needed)
    }

    /// Bytes of the newest snapshot, without records; zero when none is known.
    pub(crate) fn newest_len(&self) -> u64 {
        let newest = self.snapshots.last().and_then(|retained| retained.file.as_ref());
        newest.and_then(|file| file.frame_ends.last()).copied().unwrap_or(0)
    }

    pub(crate) fn newest(&self) -> Option<LogIndex> {
        self.snapshots.last().map(|retained| retained.index)
    }

    /// What removes the snapshots that nobody needs any more.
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
        // A file at the place of a damaged one has its name.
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

    /// Gives up all snapshots but this one. Answers whether there were others that could go.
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

    /// The log up to here is needed no more: the older of two snapshots stands there.
    pub(crate) fn log_needed_after(&self) -> Option<LogIndex> {
        let slot = self.snapshots.len().checked_sub(RETAINED_COUNT)?;
        Some(self.snapshots[slot].index)
    }
}

//! Enforces record retention.
//!
//! Records are dropped in whole files, oldest first. The leader proposes an entry when a keyspace's
//! retention allows a drop, so every member removes the same files. A file stays on disk while a
//! snapshot that this member retains, writes or receives needs it.

use alloc::vec::Vec;
use core::time::Duration;

use synod_base::{KeyspaceId, Position, Time};
use synod_keyspace::{Command, Keyspaces, RecordRetention};
use synod_wal::DiskOp;

use crate::outbox::MachineOutbox;
use crate::receive::SnapshotReceiver;
use crate::records::{RecordFile, RecordStore};
use crate::retained::RetainedSnapshots;
use crate::snapshot_writer::SnapshotWriter;
use crate::state::MachineState;

/// Interval between the leader's checks, while any keyspace has bounded retention.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// Schedules the next retention check.
#[derive(Debug, Default)]
pub(crate) struct RetentionTimer {
    due: Option<Time>,
}

impl RetentionTimer {
    pub(crate) fn next_timeout(&self) -> Option<Time> {
        self.due
    }

    /// Starts the timer if any keyspace has bounded retention.
    pub(crate) fn schedule(&mut self, now: Time, keyspaces: &Keyspaces) {
        let has_bounds = keyspaces.retentions().next().is_some();
        self.due = has_bounds.then(|| now + CHECK_INTERVAL);
    }

    /// Returns whether a check is due.
    pub(crate) fn on_timeout(&mut self, now: Time, keyspaces: &Keyspaces) -> bool {
        let is_due = self.due.is_some_and(|due| due <= now);
        if is_due {
            self.schedule(now, keyspaces);
        }
        is_due
    }
}

/// Returns the commands that drop records beyond each keyspace's retention.
pub(crate) fn retention_commands(now: Time, state: &MachineState) -> Vec<Command> {
    // The replicated clock does not advance without writes, so add the local time since it last
    // did. Otherwise an idle store's records would never expire.
    let clock = state.keyspaces.clock() + now.since(state.clock_advanced_at);
    let due = state.keyspaces.retentions().filter_map(|(keyspace, retention, from)| {
        let hold = state.keyspaces.retention_hold(keyspace);
        let (below, bytes) = droppable_prefix(&state.records, keyspace, retention, hold, clock)?;
        Some(Command::DropRecords { keyspace, from, below, bytes })
    });
    due.collect()
}

/// Returns the position below which files may be dropped, and the size of their records. The last
/// file and files with records after `hold` are never dropped.
fn droppable_prefix(
    records: &RecordStore,
    keyspace: KeyspaceId,
    retention: &RecordRetention,
    hold: Option<Position>,
    clock: Time,
) -> Option<(Position, u64)> {
    let files: Vec<&RecordFile> = records.keyspace_files(keyspace).collect();
    let mut remaining_bytes: u64 = files.iter().map(|file| file.weight).sum();
    let mut records: u64 = files.iter().map(|file| file.count()).sum();
    let (mut droppable, mut bytes) = (None, 0);
    for pair in files.windows(2) {
        let [file, next] = pair else { continue };
        remaining_bytes -= file.weight;
        records -= file.count();
        let is_old = retention.age.is_some_and(|age| clock.since(file.newest_time) > age);
        let is_droppable = is_old
            || retention.bytes > 0 && remaining_bytes >= retention.bytes
            || retention.records > 0 && records >= retention.records;
        let is_held = hold.is_some_and(|hold| hold.get() < next.key().1.get() - 1);
        if !is_droppable || is_held {
            break;
        }
        bytes += file.weight;
        droppable = Some((next.key().1, bytes));
    }
    droppable
}

/// Removes files that no snapshot needs any more.
pub(crate) fn remove_retired<M>(
    records: &mut RecordStore,
    receiver: &SnapshotReceiver,
    retained: &RetainedSnapshots,
    writer: &SnapshotWriter,
    out: &mut MachineOutbox<M>,
) {
    if !records.has_retired() || receiver.is_receiving() {
        return;
    }
    let Some(mut needed) = retained.records_needed() else { return };
    needed.extend_from_slice(writer.records_needed());
    let obsolete = records.take_retired(&needed);
    let mut ops: Vec<DiskOp> = obsolete.into_iter().map(|file| DiskOp::Remove { file }).collect();
    if !ops.is_empty() {
        ops.push(DiskOp::SyncDirectory);
        out.send_job(ops);
    }
}

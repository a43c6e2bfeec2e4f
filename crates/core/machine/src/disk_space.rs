//! Frees disk space, and handles failed writes of snapshots and records.
//!
//! A snapshot only shortens the log, so a member can run without a new one for a while. After a
//! failure it removes the partial file, warns the operator and retries later. On a full disk it
//! also removes the older of its two snapshots, and the log that only that one needs, to make space
//! for new entries.
//!
//! Records that do not fit are not lost, because they are in the log and in memory. They are
//! retried, with all later records, until there is space. Meanwhile no snapshot is written or
//! received, since it would depend on them.

use alloc::string::String;
use alloc::vec::Vec;

use synod_base::{LogIndex, Ticket, Time};
use synod_wal::{DiskOp, FileName, Wal};

use crate::backoff::DiskBackoff;
use crate::notice::MachineNotice;
use crate::output::{DiskJobFailure, Error};
use crate::receive::SnapshotReceiver;
use crate::retention::remove_retired;
use crate::snapshot_writer::SnapshotWriteContext;
use crate::warning::MachineWarning;

/// Maps the last applied entry that a snapshot covers to the log index up to which segments may be
/// removed. The two are equal only if the protocol applies its log entries one to one.
pub type RemovableLogFn<'a> = &'a dyn Fn(LogIndex) -> Option<LogIndex>;

/// Removes obsolete files, and aborts writes that cannot be stored.
pub(crate) struct DiskSpaceManager<'a, M> {
    pub(crate) context: SnapshotWriteContext<'a, M>,
    pub(crate) receiver: &'a mut SnapshotReceiver,
    pub(crate) backoff: &'a mut DiskBackoff,
    pub(crate) wal: &'a mut Wal,
    pub(crate) removable_log: RemovableLogFn<'a>,
}

impl<M> DiskSpaceManager<'_, M> {
    /// Handles a failed job of the snapshot lane. The operations after the failed one did not run.
    pub(crate) fn on_snapshot_failed(
        &mut self,
        now: Time,
        ticket: Ticket,
        failure: DiskJobFailure,
    ) {
        if !is_recoverable(&failure) {
            return self.context.out.notify(MachineNotice::Fatal { reason: failure.reason });
        }
        let DiskJobFailure { file, is_full, reason } = failure;
        let is_record = matches!(file, Some(FileName::Records { .. }));
        if self.context.state.records.owns_job(ticket) {
            self.on_records_full(now, ticket, reason);
        } else if self.context.writer.owns_job(ticket) {
            self.on_write_failed(now, is_full, reason);
        } else if is_record && self.receiver.is_receiving() || self.receiver.owns_job(ticket, file)
        {
            self.on_receive_failed(now, reason);
            if is_full {
                self.remove_fallback(now);
            }
        }
        // Any other job only removed obsolete files, which the next startup cleans up.
    }

    /// Frees space for the log by removing the older snapshot. Failing that, discards any incoming
    /// snapshot, and returns whether a new snapshot should start now. That makes all older
    /// snapshots and log segments removable.
    pub(crate) fn on_log_full(&mut self, now: Time) -> bool {
        if self.remove_fallback(now) {
            return false;
        }
        if self.receiver.is_receiving() {
            self.on_receive_failed(now, "the log needs the disk space".into());
        }
        self.backoff.skip_first_delay();
        self.backoff.expire(now);
        !self.backoff.is_snapshot_delayed()
    }

    fn on_receive_failed(&mut self, now: Time, reason: String) {
        let retry_after = self.backoff.record_failure();
        self.receiver.reject_until(
            now + retry_after,
            self.context.retained_snapshots,
            self.context.out,
        );
        self.context.out.warn(MachineWarning::SnapshotReceiveFailed { reason, retry_after });
    }

    fn on_write_failed(&mut self, now: Time, is_full: bool, reason: String) {
        let tokens = self.context.abort(now);
        for token in tokens {
            let reason = alloc::format!("failed to store a snapshot: {reason}");
            self.context.out.reply(token, Err(Error::Unknown { reason }));
        }
        // With the freed space, an immediate retry may succeed.
        if is_full && self.remove_fallback(now) {
            return;
        }
        let retry_after = self.backoff.record_failure();
        self.backoff.delay_snapshot_until(now + retry_after);
        self.context.out.warn(MachineWarning::SnapshotWriteFailed { reason, retry_after });
    }

    /// Removes the snapshots and log segments older than the newest snapshot. Returns whether there
    /// were any.
    fn remove_fallback(&mut self, now: Time) -> bool {
        let Some(newest) = self.context.retained_snapshots.newest() else { return false };
        let has_others = self.context.retained_snapshots.retain_only(newest, now);
        self.remove_old_files(now);
        let ops = self.remove_log_until(newest);
        if !has_others && ops.is_empty() {
            return false;
        }
        self.context.out.send_job_unless_empty(ops);
        self.context.out.warn(MachineWarning::FallbackRemoved);
        true
    }

    /// Removes obsolete snapshots, log segments and record files.
    pub(crate) fn remove_old_files(&mut self, now: Time) {
        let mut ops = self.context.retained_snapshots.remove_old(now);
        if let Some(index) = self.context.retained_snapshots.log_needed_after() {
            ops.extend(self.remove_log_until(index));
        }
        let SnapshotWriteContext { writer, state, retained_snapshots, out, .. } = &mut self.context;
        out.send_job_unless_empty(ops);
        remove_retired(&mut state.records, self.receiver, retained_snapshots, writer, out);
    }

    /// Returns the operations that remove the log covered by a snapshot at `applied`.
    fn remove_log_until(&mut self, applied: LogIndex) -> Vec<DiskOp> {
        (self.removable_log)(applied).map(|index| self.wal.remove_until(index)).unwrap_or_default()
    }

    /// Handles a record write that failed on a full disk.
    fn on_records_full(&mut self, now: Time, ticket: Ticket, reason: String) {
        if self.context.writer.is_active() {
            self.on_write_failed(now, true, reason.clone());
        }
        if self.receiver.is_receiving() {
            self.on_receive_failed(now, reason.clone());
        }
        self.remove_fallback(now);
        if self.context.state.records.stall(ticket) {
            self.context.out.warn(MachineWarning::RecordsStalled { reason });
        }
        self.backoff.schedule_records_retry(now);
    }
}

/// Returns whether the failure is a full disk or affects only a snapshot. Directory errors are
/// fatal, because the log depends on the directory.
fn is_recoverable(failure: &DiskJobFailure) -> bool {
    let is_snapshot = matches!(
        failure.file,
        Some(FileName::Snapshot(_) | FileName::SnapshotDraft(_) | FileName::SnapshotIncoming(_))
    );
    failure.is_full || is_snapshot
}

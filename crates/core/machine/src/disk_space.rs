//! Room on the disk: files that can go, and snapshots and records that can't be stored.
//!
//! A snapshot spares the next start the log before it, and the disk too. The member can do without a
//! new one for a while: what was written of it goes, the operator is told, and another try follows.
//! A full disk also gives up the older of two snapshots, with the log that only that one needs: the
//! next entries need the room more.
//!
//! Records that find no room are not lost: the log has them, and so has memory. They are kept, with all that came
//! after them, and written again until there is room. Meanwhile no snapshot is cut or received, since it would rely
//! on them.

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

/// Is given the entry up to which the state needs the log no more, and answers the index of the log up to which its
/// segments may go. The two are the same only where the log's entries are those that are applied.
pub type RemovableLogFn<'a> = &'a dyn Fn(LogIndex) -> Option<LogIndex>;

/// Removes files, and gives up what can't be stored.
pub(crate) struct DiskSpaceManager<'a, M> {
    pub(crate) context: SnapshotWriteContext<'a, M>,
    pub(crate) receiver: &'a mut SnapshotReceiver,
    pub(crate) backoff: &'a mut DiskBackoff,
    pub(crate) wal: &'a mut Wal,
    pub(crate) removable_log: RemovableLogFn<'a>,
}

impl<M> DiskSpaceManager<'_, M> {
    /// An operation of a job failed, and those behind it were not executed.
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
        // Others only removed what is needed no more: the next start finds it.
    }

    /// The log waits for room. The older snapshot goes; if that is not enough, what comes in goes, and a
    /// new snapshot is cut at once: with it, all that is older goes, the log before it included.
    /// Answers whether that snapshot is needed.
    pub(crate) fn on_log_full(&mut self, now: Time) -> bool {
        if self.remove_fallback(now) {
            return false;
        }
        if self.receiver.is_receiving() {
            self.on_receive_failed(now, "the log needs the room".into());
        }
        self.backoff.skip_first_delay();
        self.backoff.expire(now);
        !self.backoff.is_active()
    }

    fn on_receive_failed(&mut self, now: Time, reason: String) {
        let retry_after = self.backoff.record_failure();
        self.receiver.reject_until(now + retry_after, self.context.retained, self.context.out);
        self.context.out.warn(MachineWarning::SnapshotReceiveFailed { reason, retry_after });
    }

    fn on_write_failed(&mut self, now: Time, is_full: bool, reason: String) {
        let tokens = self.context.abort(now);
        for token in tokens {
            let reason = alloc::format!("no snapshot could be stored: {reason}");
            self.context.out.reply(token, Err(Error::Unknown { reason }));
        }
        // With the room that this gives, the next may fit at once.
        if is_full && self.remove_fallback(now) {
            return;
        }
        let retry_after = self.backoff.record_failure();
        self.backoff.delay_until(now + retry_after);
        self.context.out.warn(MachineWarning::SnapshotWriteFailed { reason, retry_after });
    }

    /// Removes all that is older than the newest snapshot: other snapshots, and the log before it.
    /// Answers whether there was anything.
    fn remove_fallback(&mut self, now: Time) -> bool {
        let Some(newest) = self.context.retained.newest() else { return false };
        let has_others = self.context.retained.retain_only(newest, now);
        self.remove_old_files(now);
        let ops = self.remove_log_until(newest);
        if !has_others && ops.is_empty() {
            return false;
        }
        self.context.out.send_unless_empty(ops);
        self.context.out.warn(MachineWarning::FallbackRemoved);
        true
    }

    /// Removes snapshots, segments and files of records that nobody needs any more.
    pub(crate) fn remove_old_files(&mut self, now: Time) {
        let mut ops = self.context.retained.remove_old(now);
        if let Some(index) = self.context.retained.log_needed_after() {
            ops.extend(self.remove_log_until(index));
        }
        let SnapshotWriteContext { writer, state, retained, out, .. } = &mut self.context;
        out.send_unless_empty(ops);
        remove_retired(&mut state.records, self.receiver, retained, writer, out);
    }

    /// What removes the log that a snapshot at this entry stands for.
    fn remove_log_until(&mut self, applied: LogIndex) -> Vec<DiskOp> {
        (self.removable_log)(applied).map(|index| self.wal.remove_until(index)).unwrap_or_default()
    }

    /// A job could not write its records, for want of room.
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

/// Whether it is about nothing but a snapshot, or room. The log relies on the directory.
fn is_recoverable(failure: &DiskJobFailure) -> bool {
    let is_snapshot = matches!(
        failure.file,
        Some(FileName::Snapshot(_) | FileName::SnapshotDraft(_) | FileName::SnapshotIncoming(_))
    );
    failure.is_full || is_snapshot
}

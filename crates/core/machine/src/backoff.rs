//! Backoff after failed writes of snapshots and records.

use core::time::Duration;

use synod_base::{Backoff, Time};

/// The delay after a failed snapshot, which doubles with each consecutive failure.
const BACKOFF: Backoff = Backoff::from_millis(10_000, 320_000);

pub(crate) const RECORDS_RETRY_DELAY: Duration = Duration::from_secs(1);

/// Retry timers for snapshots and record writes.
#[derive(Debug, Default)]
pub(crate) struct DiskBackoff {
    consecutive_failures: u32,
    /// No snapshot starts before this time, unless explicitly requested.
    snapshot_retry_at: Option<Time>,
    /// The time to retry stalled record writes.
    records_retry_at: Option<Time>,
}

impl DiskBackoff {
    pub(crate) fn next_timeout(&self) -> Option<Time> {
        self.snapshot_retry_at.into_iter().chain(self.records_retry_at).min()
    }

    /// Ends the backoff if it has elapsed.
    pub(crate) fn expire(&mut self, now: Time) {
        self.snapshot_retry_at.take_if(|retry_at| *retry_at <= now);
    }

    /// Returns whether the next snapshot must wait.
    pub(crate) fn is_snapshot_delayed(&self) -> bool {
        self.snapshot_retry_at.is_some()
    }

    pub(crate) fn delay_snapshot_until(&mut self, retry_at: Time) {
        self.snapshot_retry_at = Some(retry_at);
    }

    pub(crate) fn schedule_records_retry(&mut self, now: Time) {
        self.records_retry_at.get_or_insert(now + RECORDS_RETRY_DELAY);
    }

    /// Returns `true` once when the retry of record writes is due.
    pub(crate) fn take_records_due(&mut self, now: Time) -> bool {
        self.records_retry_at.take_if(|due| *due <= now).is_some()
    }

    /// Cancels the backoff after a single failure, because the log needs the space that a snapshot
    /// frees. That failure may only have come from competing with the log for space.
    pub(crate) fn skip_first_delay(&mut self) {
        self.snapshot_retry_at.take_if(|_| self.consecutive_failures == 1);
    }

    /// Resets the backoff after a successful snapshot.
    pub(crate) fn reset(&mut self) {
        (self.consecutive_failures, self.snapshot_retry_at) = (0, None);
    }

    /// Records a failed snapshot, and returns the delay before the next attempt.
    pub(crate) fn record_failure(&mut self) -> Duration {
        let delay = BACKOFF.delay(self.consecutive_failures);
        self.consecutive_failures = self.consecutive_failures.saturating_add(1);
        delay
    }
}

//! When to try again what the disk has not taken: a snapshot, or records.

use core::time::Duration;

use synod_base::{Backoff, Time};

/// The pause after a snapshot that could not be stored. Each further one in a row doubles it.
const BACKOFF: Backoff = Backoff::from_millis(10_000, 320_000);

/// How long records wait before the next try.
pub(crate) const RECORDS_RETRY_DELAY: Duration = Duration::from_secs(1);

/// Snapshots that could not be stored since the last that could.
#[derive(Debug, Default)]
pub(crate) struct DiskBackoff {
    consecutive_failures: u32,
    /// None is cut before, unless somebody asks for it.
    until: Option<Time>,
    /// When records that found no room are written again.
    records_due: Option<Time>,
}

impl DiskBackoff {
    pub(crate) fn next_timeout(&self) -> Option<Time> {
        self.until.into_iter().chain(self.records_due).min()
    }

    /// Ends the pause if its time is over.
    pub(crate) fn expire(&mut self, now: Time) {
        self.until.take_if(|until| *until <= now);
    }

    /// Whether the next is to wait.
    pub(crate) fn is_active(&self) -> bool {
        self.until.is_some()
    }

    pub(crate) fn delay_until(&mut self, until: Time) {
        self.until = Some(until);
    }

    /// Records found no room.
    pub(crate) fn schedule_records_retry(&mut self, now: Time) {
        self.records_due.get_or_insert(now + RECORDS_RETRY_DELAY);
    }

    /// Whether it is time to write them again. It says so once.
    pub(crate) fn take_records_due(&mut self, now: Time) -> bool {
        self.records_due.take_if(|due| *due <= now).is_some()
    }

    /// Somebody needs the room that one makes. The first that failed may only have met with who needs it, so
    /// the next does not wait.
    pub(crate) fn skip_first_delay(&mut self) {
        self.until.take_if(|_| self.consecutive_failures == 1);
    }

    /// One was stored.
    pub(crate) fn reset(&mut self) {
        (self.consecutive_failures, self.until) = (0, None);
    }

    /// Another one. Answers the pause until the next try.
    pub(crate) fn record_failure(&mut self) -> Duration {
        let delay = BACKOFF.delay(self.consecutive_failures);
        self.consecutive_failures = self.consecutive_failures.saturating_add(1);
        delay
    }
}

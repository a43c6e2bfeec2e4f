//! When to try again what the disk has not taken: a snapshot, or records.

use core::time::Duration;

use synod_base::{Backoff, Time};

/// The pause after a snapshot that could not be stored. Each further one in a row doubles it.
const BACKOFF: Backoff = Backoff::from_millis(10_000, 320_000);

/// How long records wait before the next try.
pub(crate) const RECORDS_PAUSE: Duration = Duration::from_secs(1);

/// Snapshots that could not be stored since the last that could.
#[derive(Debug, Default)]
pub(crate) struct Setbacks {
    in_a_row: u32,
    /// None is cut before, unless somebody asks for it.
    until: Option<Time>,
    /// When records that found no room are written again.
    records_due: Option<Time>,
}

impl Setbacks {
    pub(crate) fn next_timeout(&self) -> Option<Time> {
        self.until.into_iter().chain(self.records_due).min()
    }

    /// Ends the pause if its time is over.
    pub(crate) fn expire(&mut self, now: Time) {
        self.until.take_if(|until| *until <= now);
    }

    /// Whether the next is to wait.
    pub(crate) fn is_pausing(&self) -> bool {
        self.until.is_some()
    }

    pub(crate) fn pause_until(&mut self, until: Time) {
        self.until = Some(until);
    }

    /// Records found no room.
    pub(crate) fn stall_records(&mut self, now: Time) {
        self.records_due.get_or_insert(now + RECORDS_PAUSE);
    }

    /// Whether it is time to write them again. It says so once.
    pub(crate) fn take_records_due(&mut self, now: Time) -> bool {
        self.records_due.take_if(|due| *due <= now).is_some()
    }

    /// Somebody needs the room that one makes. The first that failed may only have met with who needs it, so
    /// the next does not wait.
    pub(crate) fn hasten(&mut self) {
        self.until.take_if(|_| self.in_a_row == 1);
    }

    /// One was stored.
    pub(crate) fn end(&mut self) {
        (self.in_a_row, self.until) = (0, None);
    }

    /// Another one. Answers the pause until the next try.
    pub(crate) fn add(&mut self) -> Duration {
        let pause = BACKOFF.delay(self.in_a_row);
        self.in_a_row = self.in_a_row.saturating_add(1);
        pause
    }
}

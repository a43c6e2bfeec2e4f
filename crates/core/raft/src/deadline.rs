//! How long requests wait for a leader, and when it is asked again.
//!
//! Writes and linearizable reads are taken by every member. While there is no leader they wait, and
//! what a leader was asked and did not answer is asked again, of that one or the next. So a change of
//! leaders is a pause for clients, and no failure. The pause has an end: after
//! [`wait_max`](crate::RaftOptions::request_timeout) whoever waits is told how it stands.

use synod_base::Time;

use crate::context::RaftContext;
use crate::timers::RaftTimer;

/// A deadline that never comes.
pub(crate) const NEVER: Time = Time::from_nanos(u64::MAX);

/// Looking through everything that waits takes time, so it is done so often per wait at most.
const SCANS_PER_TIMEOUT: u32 = 16;

impl RaftContext {
    /// A request begins to wait. Answers until when.
    pub(crate) fn new_deadline(&mut self) -> Time {
        let deadline = self.now + self.options.request_timeout;
        if !self.timers.is_set(RaftTimer::Deadline) {
            self.timers.set(RaftTimer::Deadline, deadline);
        }
        deadline
    }

    /// Those that waited too long are answered, and `next` is the earliest deadline of the others.
    pub(crate) fn schedule_expiry(&mut self, next: Time) {
        if next != NEVER {
            let earliest_scan = self.now + self.options.request_timeout / SCANS_PER_TIMEOUT;
            self.timers.set(RaftTimer::Deadline, next.max(earliest_scan));
        }
    }

    /// The leader was asked for something.
    pub(crate) fn schedule_retry(&mut self) {
        if !self.timers.is_set(RaftTimer::Retry) {
            self.start_timer(RaftTimer::Retry, self.reply_timeout());
        }
    }
}

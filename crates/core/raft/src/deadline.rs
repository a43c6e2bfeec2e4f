//! Request deadlines and retries.
//!
//! Every member accepts writes and linearizable reads. Requests wait while there is no leader, and
//! those without a reply are resent to the same leader or the next. Clients therefore see a leader
//! change as a delay, not a failure. A request fails only after
//! [`request_timeout`](crate::RaftOptions::request_timeout).

use synod_base::Time;

use crate::context::RaftContext;
use crate::timers::RaftTimer;

/// A deadline that never expires.
pub(crate) const NEVER: Time = Time::from_nanos(u64::MAX);

/// The maximum number of expiry scans per request timeout, since each scan visits all pending
/// requests.
const SCANS_PER_TIMEOUT: u32 = 16;

impl RaftContext {
    /// Returns the deadline for a new request, and starts the deadline timer if needed.
    pub(crate) fn new_deadline(&mut self) -> Time {
        let deadline = self.now + self.options.request_timeout;
        if !self.timers.is_set(RaftTimer::Deadline) {
            self.timers.set(RaftTimer::Deadline, deadline);
        }
        deadline
    }

    /// Schedules the next expiry scan. `next` is the earliest deadline of the remaining requests.
    pub(crate) fn schedule_expiry(&mut self, next: Time) {
        if next != NEVER {
            let earliest_scan = self.now + self.options.request_timeout / SCANS_PER_TIMEOUT;
            self.timers.set(RaftTimer::Deadline, next.max(earliest_scan));
        }
    }

    /// Starts the retry timer, unless it is already running.
    pub(crate) fn schedule_retry(&mut self) {
        if !self.timers.is_set(RaftTimer::Retry) {
            self.start_timer(RaftTimer::Retry, self.reply_timeout());
        }
    }
}

//! Decides when to suspect the primary (§4.5.2).
//!
//! **Each request has its own deadline.** If any progress reset the timer, a primary could serve
//! all clients but one forever.
//!
//! **The timeout doubles with each view change**, so that it outgrows a slow network. It shrinks
//! again when requests are quick. A member that awaits a new view starts its timer only when a
//! quorum has also left the old view, so that it does not run ahead of the others.
//!
//! **The primary must keep pace** (after Clement et al., "Making Byzantine Fault Tolerant Systems
//! Tolerate Byzantine Faults", NSDI 2009). A primary that responds just within the timeout would
//! make the cluster useless. A backup suspects the primary if it spends more than half of its time
//! waiting for proposals. A slow network alone does not trigger this, since the voting takes longer
//! than the proposal.
//!
//! Unlike in the paper, suspicion is not binding: a member reports it in its status and keeps
//! voting. It leaves the view only when f + 1 members want a later one. A briefly partitioned
//! member therefore does not leave alone and sit idle until the next view change.

use core::time::Duration;

use synod_base::{Backoff, Time};

use crate::options::PbftOptions;

/// Shorter waits for a proposal are not held against the primary.
const LONG_WAIT: Duration = Duration::from_millis(25);

#[derive(Debug)]
pub(crate) struct FailureDetector {
    /// The timeout's exponent. View changes raise it, and fast requests lower it.
    doublings: u32,
    /// The time at which the active view started, or at which a quorum joined the pending view
    /// change.
    timer_start: Option<Time>,
    pace: PaceMonitor,
}

/// Measures how long a backup waits for proposals, over periods of two timeouts.
#[derive(Debug)]
struct PaceMonitor {
    period_start: Time,
    /// The start of the current wait, in which requests are pending but no proposal is in flight.
    waiting_since: Option<Time>,
    /// The number of long waits that ended in this period. `long_wait_total` is their total
    /// duration.
    long_wait_count: u32,
    long_wait_total: Duration,
    /// Whether the primary was too slow in the previous period.
    is_slow: bool,
}

impl FailureDetector {
    pub(crate) fn new(now: Time) -> Self {
        Self { doublings: 0, timer_start: Some(now), pace: PaceMonitor::new(now) }
    }

    pub(crate) fn timeout(&self, options: &PbftOptions) -> Duration {
        Backoff::new(options.timeout, options.timeout_max).delay(self.doublings)
    }

    /// Doubles the timeout, and stops the timer until a quorum has also left the view.
    pub(crate) fn on_view_left(&mut self, options: &PbftOptions) {
        if self.timeout(options) < options.timeout_max {
            self.doublings = (self.doublings + 1).min(31);
        }
        self.timer_start = None;
    }

    pub(crate) fn on_quorum_left(&mut self, now: Time) {
        self.timer_start.get_or_insert(now);
    }

    pub(crate) fn on_view_started(&mut self, now: Time) {
        self.timer_start = Some(now);
        self.pace = PaceMonitor::new(now);
    }

    /// Halves the timeout, down to its initial value, if a batch was executed quickly.
    pub(crate) fn on_executed(&mut self, options: &PbftOptions, oldest_request_age: Duration) {
        if oldest_request_age < self.timeout(options) / 4 {
            self.doublings = self.doublings.saturating_sub(1);
        }
    }

    /// Records whether the member is waiting for a proposal. Returns whether the wait has just
    /// started.
    pub(crate) fn on_waiting(
        &mut self,
        options: &PbftOptions,
        now: Time,
        is_waiting: bool,
    ) -> bool {
        self.pace.observe(now, is_waiting, 2 * options.timeout)
    }

    /// Returns whether the active view's primary is too slow, or the oldest pending request has
    /// timed out.
    pub(crate) fn suspects_primary(
        &self,
        options: &PbftOptions,
        now: Time,
        oldest_arrival: Option<Time>,
    ) -> bool {
        let waits_since =
            oldest_arrival.map(|arrived| arrived.max(self.timer_start.unwrap_or(now)));
        self.pace.is_slow
            || waits_since.is_some_and(|since| now.since(since) >= self.timeout(options))
    }

    /// Returns whether the pending view change has timed out.
    pub(crate) fn suspects_next_primary(&self, options: &PbftOptions, now: Time) -> bool {
        self.timer_start.is_some_and(|since| now.since(since) >= self.timeout(options))
    }
}

impl PaceMonitor {
    fn new(now: Time) -> Self {
        Self {
            period_start: now,
            waiting_since: None,
            long_wait_count: 0,
            long_wait_total: Duration::ZERO,
            is_slow: false,
        }
    }

    /// Updates the wait statistics, and evaluates them at the end of each period. Returns whether a
    /// wait has just started.
    fn observe(&mut self, now: Time, is_waiting: bool, period: Duration) -> bool {
        let finished_wait =
            self.waiting_since.take_if(|_| !is_waiting).map(|since| now.since(since));
        if let Some(wait) = finished_wait.filter(|wait| *wait >= LONG_WAIT) {
            (self.long_wait_count, self.long_wait_total) =
                (self.long_wait_count + 1, self.long_wait_total + wait);
        }
        let elapsed = now.since(self.period_start);
        if elapsed >= period {
            // A single long wait is left to the request timeout.
            let is_slow = self.long_wait_count > 1 && self.long_wait_total > elapsed / 2;
            *self = Self { is_slow, waiting_since: self.waiting_since, ..Self::new(now) };
        }
        let starts_waiting = is_waiting && self.waiting_since.is_none();
        if starts_waiting {
            self.waiting_since = Some(now);
        }
        starts_waiting
    }
}

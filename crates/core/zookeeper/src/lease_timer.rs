//! Decides when a session's lease is renewed, and whether its client may be served.
//!
//! A client gives up on a connection after two thirds of its timeout without a response, and then
//! stops acting on its locks. That must happen before its session can expire. A lease lasts one
//! renewal interval longer than the timeout, so that most requests need no renewal.

use core::time::Duration;

use synod_base::Time;

const INTERVAL_MAX: Duration = Duration::from_secs(2);

#[derive(Clone, Copy, Debug)]
pub(crate) struct LeaseTimer {
    timeout: Duration,
    /// The start of the last successful grant or renewal. The leader's timer started later.
    renewed_at: Option<Time>,
    /// The start of the renewal in flight.
    renewing_since: Option<Time>,
}

impl LeaseTimer {
    pub(crate) fn new(timeout_ms: u32, renewed_at: Option<Time>) -> Self {
        Self { timeout: Duration::from_millis(timeout_ms.into()), renewed_at, renewing_since: None }
    }

    pub(crate) fn timeout(&self) -> Duration {
        self.timeout
    }

    pub(crate) fn ttl(&self) -> Duration {
        self.timeout + self.interval()
    }

    fn interval(&self) -> Duration {
        (self.timeout / 4).min(INTERVAL_MAX)
    }

    /// Returns whether a renewal must start now, for a client that was last active at `heard_at`.
    pub(crate) fn start_renewal(&mut self, now: Time, heard_at: Time) -> bool {
        let is_due = self.renewed_at.is_none_or(|at| heard_at.since(at) >= self.interval());
        let starts = is_due && self.renewing_since.is_none();
        if starts {
            self.renewing_since = Some(now);
        }
        starts
    }

    pub(crate) fn on_renewed(&mut self) {
        self.renewed_at = self.renewing_since.take();
    }

    pub(crate) fn is_renewing(&self) -> bool {
        self.renewing_since.is_some()
    }

    /// Returns whether the lease outlasts the client's trust in a response that is sent now, by a
    /// sixth of the timeout.
    pub(crate) fn allows_response(&self, now: Time) -> bool {
        self.renewed_at.is_some_and(|at| now.since(at) < self.interval() + self.timeout / 6)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(ms: u64) -> Time {
        Time::from_nanos(ms * 1_000_000)
    }

    #[test]
    fn lease_outlasts_every_response_and_unrenewed_request() {
        for timeout_ms in [4_000, 6_000, 40_000] {
            let timer = LeaseTimer::new(timeout_ms, Some(at(0)));
            let expiry = at(0) + timer.ttl();
            for now in (0..60_000).step_by(50).map(at) {
                assert!(!timer.allows_response(now) || now + timer.timeout * 5 / 6 <= expiry);
                assert!(timer.clone().start_renewal(now, now) || now + timer.timeout <= expiry);
            }
        }
    }

    #[test]
    fn renewal_counts_from_its_start() {
        let mut timer = LeaseTimer::new(6_000, None);
        assert!(timer.start_renewal(at(0), at(0)));
        assert!(!timer.start_renewal(at(2_000), at(2_000)) && !timer.allows_response(at(1)));
        timer.on_renewed();
        assert!(timer.allows_response(at(2_499)) && !timer.allows_response(at(2_500)));
        assert!(!timer.start_renewal(at(3_000), at(1_000)));
        assert!(timer.start_renewal(at(3_000), at(2_000)));
    }
}

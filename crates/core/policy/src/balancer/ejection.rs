//! Ejects an endpoint after consecutive failures, and readmits it after a successful probe.

use std::time::Duration;

use synod_spec::Breaker;

use super::AttemptOutcome;

/// The longest ejection, as a multiple of the first.
const GROWTH_MAX: u32 = 8;

#[derive(Clone, Copy, Debug, Default)]
pub(super) struct EjectionState {
    failures: u32,
    /// The time of the next probe, while the endpoint is ejected.
    probe_at: Option<Duration>,
    /// The length of the latest ejection.
    duration: Duration,
    readmitted_at: Duration,
    /// Changes with each ejection and readmission, so that older attempts are ignored.
    epoch: u64,
}

impl EjectionState {
    pub(super) fn is_ejected(&self) -> bool {
        self.probe_at.is_some()
    }

    pub(super) fn is_available(&self, now: Duration) -> bool {
        self.probe_at.is_none_or(|probe_at| now >= probe_at)
    }

    /// Starts an attempt and returns its epoch. A probe only postpones the next one, so that a
    /// probe that never ends cannot keep the endpoint ejected.
    pub(super) fn start(&mut self, now: Duration) -> u64 {
        self.probe_at = self.probe_at.map(|_| now.saturating_add(self.duration));
        self.epoch
    }

    /// Returns whether the outcome started an ejection. `may_eject` is false at the cap.
    pub(super) fn finish(
        &mut self,
        epoch: u64,
        outcome: AttemptOutcome,
        breaker: Breaker,
        may_eject: bool,
        now: Duration,
    ) -> bool {
        match (outcome, self.is_ejected()) {
            _ if epoch != self.epoch => {}
            (AttemptOutcome::Failure, is_probe) => {
                self.failures = self.failures.saturating_add(1);
                if is_probe || may_eject && self.failures >= breaker.failures {
                    self.eject(breaker.eject, now);
                    return true;
                }
            }
            (AttemptOutcome::Success, false) => self.failures = 0,
            (AttemptOutcome::Success, true) => self.readmit(now),
            (AttemptOutcome::Unknown, false) => {}
            (AttemptOutcome::Unknown, true) => self.probe_at = Some(now),
        }
        false
    }

    pub(super) fn readmit(&mut self, now: Duration) {
        *self = Self {
            failures: 0,
            probe_at: None,
            readmitted_at: now,
            epoch: self.epoch + 1,
            ..*self
        };
    }

    fn eject(&mut self, min: Duration, now: Duration) {
        let max = min.saturating_mul(GROWTH_MAX);
        let had_recovered = !self.is_ejected() && now.saturating_sub(self.readmitted_at) >= max;
        self.duration =
            if had_recovered { min } else { self.duration.saturating_mul(2).clamp(min, max) };
        self.probe_at = Some(now.saturating_add(self.duration));
        self.epoch += 1;
    }
}

//! Estimates an endpoint's latency as a peak EWMA: a moving average that rises at once and falls
//! slowly.

use std::time::Duration;

use super::AttemptOutcome;

/// The time in which a sample's weight falls to 1/e.
const DECAY: Duration = Duration::from_secs(5);
/// The time for which a failed endpoint loses against any other. A latency penalty alone is not
/// enough under load, because an endpoint that fails fast has no pending attempts.
const FAILURE_PAUSE: Duration = Duration::from_secs(1);

#[derive(Clone, Copy, Debug, Default)]
pub(super) struct LatencyEstimate {
    estimate: Duration,
    updated_at: Duration,
    pending: u32,
    has_failed: bool,
    last_success: Option<Duration>,
}

impl LatencyEstimate {
    pub(super) fn new(estimate: Duration, now: Duration) -> Self {
        Self { estimate, updated_at: now, ..Self::default() }
    }

    /// Returns the latency of the latest successful attempt.
    pub(super) fn last_success(&self) -> Option<Duration> {
        self.last_success
    }

    /// Returns the cost of one more attempt. That of an idle endpoint decays, so that it is
    /// measured again eventually.
    pub(super) fn cost(&self, now: Duration) -> impl Ord + use<> {
        let is_paused = self.has_failed && now < self.updated_at + FAILURE_PAUSE;
        // Without any sample, an endpoint that hangs would otherwise cost nothing.
        let is_unmeasured = self.estimate.is_zero() && self.pending > 0;
        let wait = match self.pending {
            0 => self.estimate.mul_f64(self.weight(now)),
            pending => self.estimate.saturating_mul(pending + 1),
        };
        (is_paused, is_unmeasured, wait, self.pending)
    }

    pub(super) fn start(&mut self) {
        self.pending += 1;
    }

    pub(super) fn finish(&mut self, outcome: AttemptOutcome, sample: Duration, now: Duration) {
        self.pending = self.pending.saturating_sub(1);
        match outcome {
            AttemptOutcome::Failure => self.has_failed = true,
            AttemptOutcome::Success => (self.has_failed, self.last_success) = (false, Some(sample)),
            // The sample is only a lower bound.
            AttemptOutcome::Unknown if sample <= self.estimate.mul_f64(self.weight(now)) => return,
            AttemptOutcome::Unknown => {}
        }
        self.estimate = sample + self.estimate.saturating_sub(sample).mul_f64(self.weight(now));
        self.updated_at = now;
    }

    fn weight(&self, now: Duration) -> f64 {
        (-now.saturating_sub(self.updated_at).div_duration_f64(DECAY)).exp()
    }
}

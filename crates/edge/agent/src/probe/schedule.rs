//! Delays between probes.

use std::time::Duration;

use synod_base::Backoff;

/// The first delay after an instance starts or fails. It doubles with each attempt.
const INITIAL_DELAY: Duration = Duration::from_millis(20);

/// The outcome of the last probe.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ProbeOutcome {
    Passed,
    /// The probe failed, but the instance still gets requests.
    Degraded,
    /// The probe failed, and the instance gets no requests.
    Unready,
}

/// Computes the delay before the next probe. It is long for a healthy instance and short for an
/// unready one. For a degraded instance it keeps growing, because each probe adds load.
#[derive(Debug)]
pub(super) struct ProbeSchedule {
    previous_delay: Duration,
    /// The maximum delay while the instance is unready.
    unready_interval: Duration,
    healthy_interval: Duration,
}

impl ProbeSchedule {
    pub(super) fn new(unready_interval: Duration, healthy_interval: Duration) -> Self {
        Self { previous_delay: Duration::ZERO, unready_interval, healthy_interval }
    }

    pub(super) fn next_delay(&mut self, outcome: ProbeOutcome) -> Duration {
        let max = match outcome {
            ProbeOutcome::Passed => {
                self.previous_delay = Duration::ZERO;
                return self.healthy_interval;
            }
            ProbeOutcome::Degraded => self.healthy_interval.max(self.unready_interval),
            ProbeOutcome::Unready => self.unready_interval,
        };
        self.previous_delay = Backoff::new(INITIAL_DELAY, max).after(self.previous_delay);
        self.previous_delay
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn delay_grows_until_probe_passes() {
        let [unready_interval, healthy_interval] = [250, 10_000].map(Duration::from_millis);
        let mut schedule = ProbeSchedule::new(unready_interval, healthy_interval);
        let mut next = |outcome| schedule.next_delay(outcome).as_millis();
        assert_eq!([ProbeOutcome::Unready; 6].map(&mut next), [20, 40, 80, 160, 250, 250]);
        assert_eq!(next(ProbeOutcome::Passed), 10_000);
        assert_eq!([ProbeOutcome::Unready; 2].map(&mut next), [20, 40]);
        let degraded = [80, 160, 320, 640, 1_280, 2_560, 5_120, 10_000, 10_000];
        assert_eq!([ProbeOutcome::Degraded; 9].map(&mut next), degraded);
        assert_eq!(next(ProbeOutcome::Unready), 250);
    }
}

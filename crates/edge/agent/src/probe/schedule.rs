//! How long to wait from one question to the next.

use std::time::Duration;

use synod_base::Backoff;

/// The first wait after an instance starts or fails. Each further one is twice as long.
const INITIAL_DELAY: Duration = Duration::from_millis(20);

/// How an instance took the last question.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ProbeOutcome {
    /// It passed.
    Passed,
    /// It failed, and takes requests all the same.
    Degraded,
    /// It failed, and takes no requests.
    Unready,
}

/// The waits between questions: long while the instance is well, short while somebody may wait for it,
/// and growing while it is busy, since each question is one more thing that it has to do.
#[derive(Debug)]
pub(super) struct ProbeSchedule {
    previous: Duration,
    /// The longest while it takes no requests.
    unready_interval: Duration,
    healthy_interval: Duration,
}

impl ProbeSchedule {
    pub(super) fn new(unready_interval: Duration, healthy_interval: Duration) -> Self {
        Self { previous: Duration::ZERO, unready_interval, healthy_interval }
    }

    pub(super) fn next_delay(&mut self, outcome: ProbeOutcome) -> Duration {
        let max = match outcome {
            ProbeOutcome::Passed => {
                self.previous = Duration::ZERO;
                return self.healthy_interval;
            }
            ProbeOutcome::Degraded => self.healthy_interval.max(self.unready_interval),
            ProbeOutcome::Unready => self.unready_interval,
        };
        self.previous = Backoff::new(INITIAL_DELAY, max).after(self.previous);
        self.previous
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

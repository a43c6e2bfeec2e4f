//! What a saga is made of.

use std::time::Duration;

use synod_base::Backoff;

/// What a saga is made of. Steps are known by their place.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Plan {
    /// How long it may take to reach the pivot, or its end when it has none. Then it is undone. `None` for ever.
    pub deadline: Option<Duration>,
    /// The steps. Each comes after those that it waits for.
    pub steps: Vec<Step>,
}

/// A step of a saga.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Step {
    /// The steps that have to be done before.
    pub after: Vec<usize>,
    /// What makes it done.
    pub kind: Kind,
    /// Whether there is somebody to undo it.
    pub can_undo: bool,
    /// Whether the saga can't be undone once this may have been done. Such a step waits for all before it, and all
    /// that follow wait for it.
    pub is_pivot: bool,
    /// The first pause after a failure. It doubles with each further one.
    pub retry_min: Duration,
    pub retry_max: Duration,
}

/// What makes a step done.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// Somebody is asked, answers soon, and is heard out.
    Asks,
    /// The same as [`Waits`](Self::Waits), and people should know when it takes longer than this.
    Expects(Duration),
    /// Like [`Waits`](Self::Waits), for a nested saga. Never overdue, because that saga reports its own problems.
    Nested,
    /// Time passes.
    Sleeps(Duration),
    /// Something comes from elsewhere. Nobody minds when it isn't waited for any more.
    Waits,
}

impl Plan {
    /// The step from which on the saga can't be undone.
    #[must_use]
    pub fn pivot(&self) -> Option<usize> {
        self.steps.iter().position(|step| step.is_pivot)
    }
}

impl Step {
    /// The pause after so many failures in a row, or a longer one if it was asked for. Sagas that failed together don't
    /// all come again together: `seed` moves each by up to a quarter.
    pub(crate) fn pause_ms(&self, failures: u32, asked: Option<Duration>, seed: u64) -> u64 {
        /// Nobody is left alone for longer than that, whatever they ask for.
        const ASKED_MAX: Duration = Duration::from_secs(3600);
        let backoff = Backoff::new(self.retry_min, self.retry_max);
        let pause = backoff.delay(failures.saturating_sub(1));
        let pause_ms = millis(pause.max(asked.unwrap_or_default().min(ASKED_MAX)));
        let spread = seed.wrapping_mul(0x9E37_79B9_7F4A_7C15).wrapping_add(failures.into()) >> 32;
        pause_ms + pause_ms * (spread % 256) / 1024
    }
}

pub(crate) fn millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pauses_double_up_to_the_longest_and_heed_what_is_asked_for() {
        let (retry_min, retry_max) = (Duration::from_secs(1), Duration::from_secs(30));
        let (after, kind, can_undo, is_pivot) = (vec![], Kind::Asks, true, false);
        let step = Step { after, kind, can_undo, is_pivot, retry_min, retry_max };
        let pause = |failures, asked, seed| step.pause_ms(failures, asked, seed);
        assert_eq!(
            [1, 2, 3, 9, 99].map(|failures| pause(failures, None, 0)),
            [1000, 2000, 4000, 30_000, 30_000]
        );
        assert_eq!(pause(1, Some(Duration::from_secs(9)), 0), 9000);
        assert_eq!(pause(1, Some(Duration::MAX), 0), 3_600_000);
        let spread: Vec<_> = (0..1000).map(|seed| pause(1, None, seed)).collect();
        assert!(spread.iter().all(|pause_ms| (1000..1250).contains(pause_ms)));
        assert!(spread.iter().any(|pause_ms| *pause_ms > 1200));
    }
}

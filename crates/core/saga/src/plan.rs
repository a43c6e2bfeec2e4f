//! What a saga is made of.

use std::time::Duration;

use synod_base::Backoff;

/// What a saga is made of. Steps are known by their place.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SagaPlan {
    /// How long it may take to reach the pivot, or its end when it has none. Then it is undone. `None` for ever.
    pub deadline: Option<Duration>,
    /// The steps. Each comes after those that it waits for.
    pub steps: Vec<PlanStep>,
}

/// A step of a saga.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PlanStep {
    /// The steps that have to be done before.
    pub after: Vec<usize>,
    /// What makes it done.
    pub kind: StepKind,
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
pub enum StepKind {
    /// Somebody is asked, answers soon, and is heard out.
    Call,
    /// The same as [`Waits`](Self::Wait), and people should know when it takes longer than this.
    Expect(Duration),
    /// Like [`Waits`](Self::Wait), for a nested saga. Never overdue, because that saga reports its own problems.
    Nested,
    /// Time passes.
    Sleep(Duration),
    /// Something comes from elsewhere. Nobody minds when it isn't waited for any more.
    Wait,
}

impl SagaPlan {
    /// The step from which on the saga can't be undone.
    #[must_use]
    pub fn pivot(&self) -> Option<usize> {
        self.steps.iter().position(|step| step.is_pivot)
    }
}

impl PlanStep {
    /// The pause after so many failures in a row, or a longer one if it was asked for. Sagas that failed together don't
    /// all come again together: `seed` moves each by up to a quarter.
    pub(crate) fn retry_delay_ms(
        &self,
        failures: u32,
        retry_after: Option<Duration>,
        seed: u64,
    ) -> u64 {
        /// Nobody is left alone for longer than that, whatever they ask for.
        const MAX_RETRY_AFTER: Duration = Duration::from_secs(3600);
        let backoff = Backoff::new(self.retry_min, self.retry_max);
        let delay = backoff.delay(failures.saturating_sub(1));
        let delay_ms = millis(delay.max(retry_after.unwrap_or_default().min(MAX_RETRY_AFTER)));
        let jitter = seed.wrapping_mul(0x9E37_79B9_7F4A_7C15).wrapping_add(failures.into()) >> 32;
        delay_ms + delay_ms * (jitter % 256) / 1024
    }
}

pub(crate) fn millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn retry_delay_doubles_and_honors_retry_after() {
        let (retry_min, retry_max) = (Duration::from_secs(1), Duration::from_secs(30));
        let (after, kind, can_undo, is_pivot) = (vec![], StepKind::Call, true, false);
        let step = PlanStep { after, kind, can_undo, is_pivot, retry_min, retry_max };
        let delay = |failures, retry_after, seed| step.retry_delay_ms(failures, retry_after, seed);
        assert_eq!(
            [1, 2, 3, 9, 99].map(|failures| delay(failures, None, 0)),
            [1000, 2000, 4000, 30_000, 30_000]
        );
        assert_eq!(delay(1, Some(Duration::from_secs(9)), 0), 9000);
        assert_eq!(delay(1, Some(Duration::MAX), 0), 3_600_000);
        let jitter: Vec<_> = (0..1000).map(|seed| delay(1, None, seed)).collect();
        assert!(jitter.iter().all(|delay_ms| (1000..1250).contains(delay_ms)));
        assert!(jitter.iter().any(|delay_ms| *delay_ms > 1200));
    }
}

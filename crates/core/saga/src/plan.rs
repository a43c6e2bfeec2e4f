//! The static structure of a saga.

use std::time::Duration;

use synod_base::Backoff;

/// A saga's deadline and steps. Steps are identified by index.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SagaPlan {
    /// The saga is undone unless it reaches its pivot, or its end if it has none, within this time.
    /// `None` means no limit.
    pub deadline: Option<Duration>,
    /// The steps in topological order.
    pub steps: Vec<PlanStep>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PlanStep {
    /// The indices of the steps that must finish first.
    pub after: Vec<usize>,
    pub kind: StepKind,
    pub can_undo: bool,
    /// Whether the saga cannot be undone once this step may have taken effect. A pivot depends on
    /// all earlier steps, and all later steps depend on it.
    pub is_pivot: bool,
    /// The first retry delay, which doubles with each further failure.
    pub retry_min: Duration,
    pub retry_max: Duration,
}

/// Determines how a step completes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StepKind {
    /// Calls a service. A request in flight is awaited before the step is undone.
    Call,
    /// Like [`Wait`](Self::Wait), but the saga becomes stuck after this duration.
    Expect(Duration),
    /// Like [`Wait`](Self::Wait), for a nested saga. Never overdue, because that saga reports its
    /// own problems.
    Nested,
    Sleep(Duration),
    /// Waits for an event or an approval. The wait can be cancelled at any time.
    Wait,
}

impl SagaPlan {
    /// Returns the index of the pivot step.
    #[must_use]
    pub fn pivot(&self) -> Option<usize> {
        self.steps.iter().position(|step| step.is_pivot)
    }
}

impl PlanStep {
    /// Returns the backoff after `failures` consecutive failures, or `retry_after` if that is
    /// longer. `seed` adds up to 25% jitter, so that sagas that failed together do not retry
    /// together.
    pub(crate) fn retry_delay_ms(
        &self,
        failures: u32,
        retry_after: Option<Duration>,
        seed: u64,
    ) -> u64 {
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

//! Delivery settings.

use std::time::Duration;

use synod_base::Backoff;

/// The concurrency and retry settings of a subscription.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DeliveryPolicy {
    /// The maximum number of records in flight.
    pub concurrency: usize,
    /// The delay after the first failure. It doubles with each further failure.
    pub backoff_min: Duration,
    pub backoff_max: Duration,
    /// The retry period of a record, counted from its first failure.
    pub give_up: Duration,
    pub on_dead: OnDead,
    /// The maximum number of unfinished records that are tracked individually. One key may use a
    /// hundredth of it.
    pub max_tracked: usize,
}

/// The effect of a dead letter on the later records of its key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OnDead {
    /// Delivery continues with the next record.
    Continue,
    /// The key is blocked until an operator retries or skips the record.
    Hold,
}

impl Default for DeliveryPolicy {
    fn default() -> Self {
        Self {
            concurrency: 16,
            backoff_min: Duration::from_secs(1),
            backoff_max: Duration::from_secs(60),
            give_up: Duration::from_secs(24 * 3600),
            on_dead: OnDead::Continue,
            max_tracked: 10_000,
        }
    }
}

impl DeliveryPolicy {
    /// Returns the delay after `failures` consecutive failures, or the subscriber's `retry_after`
    /// if that is longer.
    pub(crate) fn backoff_ms(&self, failures: u32, retry_after: Option<Duration>) -> u64 {
        let backoff = Backoff::new(self.backoff_min, self.backoff_max);
        let delay = backoff.delay(failures.saturating_sub(1));
        millis(delay.max(retry_after.unwrap_or_default().min(self.give_up)))
    }
}

pub(crate) fn millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn backoff_doubles_and_honors_retry_after() {
        let policy = DeliveryPolicy::default();
        let delays = [1, 2, 3, 6, 7, 99].map(|failures| policy.backoff_ms(failures, None) / 1000);
        assert_eq!(delays, [1, 2, 4, 32, 60, 60]);
        let retry_after = |secs| policy.backoff_ms(1, Some(Duration::from_secs(secs))) / 1000;
        assert_eq!([0, 300, u64::MAX].map(retry_after), [1, 300, 24 * 3600]);
    }
}

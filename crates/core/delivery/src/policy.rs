//! How a subscriber is treated.

use std::time::Duration;

use synod_base::Backoff;

/// How a subscriber is treated.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DeliveryPolicy {
    /// The most records on their way at once.
    pub concurrency: usize,
    /// The first pause after a failure. It doubles with each further one.
    pub backoff_min: Duration,
    pub backoff_max: Duration,
    /// How long a record is tried, from its first failure on.
    pub give_up: Duration,
    /// What becomes of the key then.
    pub on_dead: OnDead,
    /// The most unfinished records that are known one by one. Of a key of which many wait, a hundredth of them.
    pub max_tracked: usize,
}

/// What becomes of a key whose record was refused or given up.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OnDead {
    /// The next record follows.
    Continue,
    /// It waits until somebody decides about the record.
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
    /// The pause after so many failures in a row; longer where the subscriber asked for that.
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

//! Limits and paces retries, so that they cannot multiply the load on a failing service.

use std::time::Duration;

/// The length of the budget's window, in seconds.
const WINDOW: usize = 10;
/// The retries per window that are always allowed, for services with little traffic.
const RETRIES_MIN: u64 = 10;

/// Counts recent requests and retries. Times are measured from any fixed instant.
#[derive(Debug, Default)]
pub struct RetryBudget {
    buckets: [Bucket; WINDOW],
}

#[derive(Debug, Default)]
struct Bucket {
    second: u64,
    requests: u64,
    retries: u64,
}

impl RetryBudget {
    pub fn record_request(&mut self, now: Duration) {
        self.bucket(now).requests += 1;
    }

    /// Counts a retry, or returns `false` if retries would exceed `percent` of recent requests.
    #[must_use]
    pub fn try_retry(&mut self, percent: u32, now: Duration) -> bool {
        let recent = self.buckets.iter().filter(|it| it.second + WINDOW as u64 > now.as_secs());
        let requests: u64 = recent.clone().map(|bucket| bucket.requests).sum();
        let retries: u64 = recent.map(|bucket| bucket.retries).sum();
        let is_allowed = retries < RETRIES_MIN.max(requests * u64::from(percent) / 100);
        self.bucket(now).retries += u64::from(is_allowed);
        is_allowed
    }

    fn bucket(&mut self, now: Duration) -> &mut Bucket {
        let second = now.as_secs();
        let bucket = &mut self.buckets[second as usize % WINDOW];
        if bucket.second < second {
            *bucket = Bucket { second, requests: 0, retries: 0 };
        }
        bucket
    }
}

/// Returns the delay after `attempts` failed attempts. Its upper bound starts at `base` and doubles
/// up to eight times `base`. `random` takes off up to half.
#[must_use]
pub fn retry_delay(base: Duration, attempts: u32, random: u64) -> Duration {
    let max = base.saturating_mul(1 << attempts.saturating_sub(1).min(3));
    max - max / 2048 * (random % 1024) as u32
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn budget_matches_a_log_of_all_events(
            percent in 0_u32..=100,
            steps in prop::collection::vec((0_u64..300, any::<bool>()), 0..400),
        ) {
            let (mut budget, mut now) = (RetryBudget::default(), Duration::ZERO);
            let (mut requests, mut retries) = (Vec::new(), Vec::new());
            for (millis, is_retry) in steps {
                now += Duration::from_millis(if millis == 0 { 15_000 } else { millis });
                let second = now.as_secs();
                let recent = |log: &[u64]| log.iter().filter(|at| second - **at < 10).count();
                if is_retry {
                    let count = recent(&retries) + 1;
                    let fits = count <= 10 || count * 100 <= recent(&requests) * percent as usize;
                    prop_assert_eq!(budget.try_retry(percent, now), fits);
                    retries.extend(fits.then_some(second));
                } else {
                    budget.record_request(now);
                    requests.push(second);
                }
            }
        }
    }

    #[test]
    fn delay_doubles_up_to_a_limit_with_jitter() {
        let delays = |random| {
            [1, 2, 4, 99].map(|n| retry_delay(Duration::from_millis(20), n, random).as_millis())
        };
        assert_eq!(delays(0), [20, 40, 160, 160]);
        assert_eq!(delays(u64::MAX), [10, 20, 80, 80]);
    }
}

//! Backoff for failed store operations.

use std::time::Duration;

use synod_base::Backoff;
use synod_store::Error;
use tokio::time::{Instant, sleep};

const DELAY_MIN: Duration = Duration::from_millis(20);
/// Also the time without failures after which the backoff resets.
const DELAY_MAX: Duration = Duration::from_millis(500);

/// Exponential backoff whose first retry is immediate, because most failures are transient.
#[derive(Clone, Debug, Default)]
pub struct StoreBackoff {
    delay: Duration,
    /// The end of the most recent delay.
    delay_end: Option<Instant>,
}

impl StoreBackoff {
    /// Records a failure at `now` and returns the delay, which is zero for the first failure of a
    /// series.
    pub fn on_failure(&mut self, now: Instant) -> Duration {
        let is_consecutive = self.delay_end.is_some_and(|until| now < until + DELAY_MAX);
        let longer = Backoff::new(DELAY_MIN, DELAY_MAX).after(self.delay);
        self.delay = if is_consecutive { longer } else { Duration::ZERO };
        self.delay_end = Some(now + self.delay);
        self.delay
    }

    /// Records a failure and sleeps for the delay.
    pub async fn wait(&mut self) {
        let delay = self.on_failure(Instant::now());
        sleep(delay).await;
    }

    /// Logs `error` and waits before a retry.
    ///
    /// # Errors
    /// Fails with `error` if the store has stopped.
    pub async fn wait_unless_stopped(&mut self, error: Error) -> Result<(), Error> {
        if matches!(error, Error::Stopped { .. }) {
            return Err(error);
        }
        tracing::warn!(%error, "store request failed; retrying");
        self.wait().await;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn delay_grows_and_resets_after_quiet_period() {
        let (mut backoff, mut now) = (StoreBackoff::default(), Instant::now());
        let mut fail_after = |millis| {
            now += Duration::from_millis(millis);
            let delay = backoff.on_failure(now);
            now += delay;
            delay.as_millis()
        };
        let delays: Vec<_> = (0..8).map(|_| fail_after(1)).collect();
        assert_eq!(delays, [0, 20, 40, 80, 160, 320, 500, 500]);
        assert_eq!([499, 500, 1].map(fail_after), [500, 0, 20]);
    }
}

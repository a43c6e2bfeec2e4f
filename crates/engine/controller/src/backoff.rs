//! How long to leave a store alone that failed.

use std::time::Duration;

use synod_base::Backoff;
use synod_store::Error;
use tokio::time::{Instant, sleep};

const DELAY_MIN: Duration = Duration::from_millis(20);
/// Also how long all must go well until the next failure counts as the first.
const DELAY_MAX: Duration = Duration::from_millis(500);

/// The pauses after failures: none after the first, since most pass at once, and then longer ones.
#[derive(Clone, Debug, Default)]
pub struct StoreBackoff {
    delay: Duration,
    /// When the last pause ended, or will.
    until: Option<Instant>,
}

impl StoreBackoff {
    /// The pause after a failure at `now`. Zero says that it is the first in a while.
    pub fn on_failure(&mut self, now: Instant) -> Duration {
        let is_consecutive = self.until.is_some_and(|until| now < until + DELAY_MAX);
        let longer = Backoff::new(DELAY_MIN, DELAY_MAX).after(self.delay);
        self.delay = if is_consecutive { longer } else { Duration::ZERO };
        self.until = Some(now + self.delay);
        self.delay
    }

    /// Waits after a failure that happened now.
    pub async fn wait(&mut self) {
        let delay = self.on_failure(Instant::now());
        sleep(delay).await;
    }

    /// The same for a store that somebody is to try again, unless it has stopped.
    ///
    /// # Errors
    /// The same one, when the store has stopped.
    pub async fn wait_unless_stopped(&mut self, error: Error) -> Result<(), Error> {
        if matches!(error, Error::Stopped { .. }) {
            return Err(error);
        }
        tracing::warn!(%error, "the store failed; starting over");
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

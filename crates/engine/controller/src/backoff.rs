//! How long to leave a store alone that failed.

use std::time::Duration;

use synod_base::Backoff;
use synod_store::Error;
use tokio::time::{Instant, sleep};

const PAUSE_MIN: Duration = Duration::from_millis(20);
/// Also how long all must go well until the next failure counts as the first.
const PAUSE_MAX: Duration = Duration::from_millis(500);

/// The pauses after failures: none after the first, since most pass at once, and then longer ones.
#[derive(Clone, Debug, Default)]
pub struct StoreBackoff {
    pause: Duration,
    /// When the last pause ended, or will.
    until: Option<Instant>,
}

impl StoreBackoff {
    /// The pause after a failure at `now`. Zero says that it is the first in a while.
    pub fn on_failure(&mut self, now: Instant) -> Duration {
        let is_again = self.until.is_some_and(|until| now < until + PAUSE_MAX);
        let longer = Backoff::new(PAUSE_MIN, PAUSE_MAX).after(self.pause);
        self.pause = if is_again { longer } else { Duration::ZERO };
        self.until = Some(now + self.pause);
        self.pause
    }

    /// Waits after a failure that happened now.
    pub async fn rest(&mut self) {
        let pause = self.on_failure(Instant::now());
        sleep(pause).await;
    }

    /// The same for a store that somebody is to try again, unless it has stopped.
    ///
    /// # Errors
    /// The same one, when the store has stopped.
    pub async fn outlast(&mut self, error: Error) -> Result<(), Error> {
        if matches!(error, Error::Stopped { .. }) {
            return Err(error);
        }
        tracing::warn!(%error, "the store failed; starting over");
        self.rest().await;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pauses_grow_while_failures_follow_each_other_and_begin_anew_after_a_while() {
        let (mut backoff, mut now) = (StoreBackoff::default(), Instant::now());
        let mut fail_after = |millis| {
            now += Duration::from_millis(millis);
            let pause = backoff.on_failure(now);
            now += pause;
            pause.as_millis()
        };
        let pauses: Vec<_> = (0..8).map(|_| fail_after(1)).collect();
        assert_eq!(pauses, [0, 20, 40, 80, 160, 320, 500, 500]);
        assert_eq!([499, 500, 1].map(fail_after), [500, 0, 20]);
    }
}

//! How long a command waits in all, whatever it waits for.

use std::future::Future;
use std::time::Duration;

use anyhow::Result;
use synod_operation::{Failure, FailureKind};
use tokio::time::Instant;

/// An answer may take as long even where the patience is shorter: what a command is to begin, it begins.
const ANSWER_MIN: Duration = Duration::from_secs(1);

/// A time from the beginning of a command, in which the daemon's answers count as well.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Patience {
    whole: Duration,
    until: Instant,
}

impl Patience {
    /// It begins now.
    pub(crate) fn new(whole: Duration) -> Self {
        // Centuries from now are as good as never.
        let until = Instant::now() + whole.min(Duration::from_secs(1 << 32));
        Self { whole, until }
    }

    /// Completes when it is over, with the whole of it in words.
    pub(crate) async fn elapsed(self) -> String {
        tokio::time::sleep_until(self.until).await;
        self.to_string()
    }

    /// What `asked` comes to, which the daemon is asked for.
    pub(crate) async fn bound<T>(self, asked: impl Future<Output = Result<T>>) -> Result<T> {
        let until = self.until.max(Instant::now() + ANSWER_MIN);
        tokio::time::timeout_at(until, asked).await.unwrap_or_else(|_| {
            let message = format!(
                "the daemon has not answered after {self}: it may still do what it was asked to; `synod ps` \
                 shows whether it does"
            );
            Err(Failure::new(FailureKind::Unreachable, message).into())
        })
    }
}

impl std::fmt::Display for Patience {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        humantime::format_duration(self.whole).fmt(f)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn the_daemons_answer_counts() {
        let patience = Patience::new(Duration::from_secs(5));
        let slow = async {
            tokio::time::sleep(Duration::from_secs(4)).await;
            Ok(())
        };
        patience.bound(slow).await.expect("it is in time");
        let begun = Instant::now();
        assert_eq!(patience.elapsed().await, "5s");
        assert_eq!(begun.elapsed(), Duration::from_secs(1));
        let never = patience.bound(std::future::pending::<Result<()>>()).await;
        assert!(never.expect_err("it is over").to_string().contains("after 5s"));
    }
}

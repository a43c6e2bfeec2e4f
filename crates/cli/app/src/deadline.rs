//! How long a command waits in all, whatever it waits for.

use std::future::Future;
use std::time::Duration;

use anyhow::Result;
use synod_operation::{Failure, FailureKind};
use tokio::time::Instant;

/// An answer may take as long even where the patience is shorter: what a command is to begin, it begins.
const REQUEST_TIMEOUT_MIN: Duration = Duration::from_secs(1);

/// A time from the beginning of a command, in which the daemon's answers count as well.
#[derive(Clone, Copy, Debug)]
pub(crate) struct CommandDeadline {
    timeout: Duration,
    expires_at: Instant,
}

impl CommandDeadline {
    /// It begins now.
    pub(crate) fn new(timeout: Duration) -> Self {
        // Centuries from now are as good as never.
        let expires_at = Instant::now() + timeout.min(Duration::from_secs(1 << 32));
        Self { timeout, expires_at }
    }

    /// Completes when it is over, with the whole of it in words.
    pub(crate) async fn elapsed(self) -> String {
        tokio::time::sleep_until(self.expires_at).await;
        self.to_string()
    }

    /// What `asked` comes to, which the daemon is asked for.
    pub(crate) async fn run<T>(self, request: impl Future<Output = Result<T>>) -> Result<T> {
        let expires_at = self.expires_at.max(Instant::now() + REQUEST_TIMEOUT_MIN);
        tokio::time::timeout_at(expires_at, request).await.unwrap_or_else(|_| {
            let message = format!(
                "the daemon has not answered after {self}: it may still do what it was asked to; `synod ps` \
                 shows whether it does"
            );
            Err(Failure::new(FailureKind::Unreachable, message).into())
        })
    }
}

impl std::fmt::Display for CommandDeadline {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        humantime::format_duration(self.timeout).fmt(f)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn requests_count_toward_deadline() {
        let deadline = CommandDeadline::new(Duration::from_secs(5));
        let slow = async {
            tokio::time::sleep(Duration::from_secs(4)).await;
            Ok(())
        };
        deadline.run(slow).await.expect("it is in time");
        let start = Instant::now();
        assert_eq!(deadline.elapsed().await, "5s");
        assert_eq!(start.elapsed(), Duration::from_secs(1));
        let result = deadline.run(std::future::pending::<Result<()>>()).await;
        assert!(result.expect_err("it is over").to_string().contains("after 5s"));
    }
}

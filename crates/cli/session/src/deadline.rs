//! The overall deadline of a command.

use std::future::Future;
use std::time::Duration;

use anyhow::Result;
use synod_operation::{Failure, FailureKind};
use tokio::time::Instant;

/// Requests get this long even past the deadline, so that a command always starts its operation.
const REQUEST_TIMEOUT_MIN: Duration = Duration::from_secs(1);

/// A deadline that covers both waiting and requests to the daemon.
#[derive(Clone, Copy, Debug)]
pub struct CommandDeadline {
    timeout: Duration,
    expires_at: Instant,
}

impl CommandDeadline {
    pub fn new(timeout: Duration) -> Self {
        // Clamp the timeout to avoid overflow.
        let expires_at = Instant::now() + timeout.min(Duration::from_secs(1 << 32));
        Self { timeout, expires_at }
    }

    /// Completes at the deadline, and returns the timeout as text.
    pub async fn elapsed(self) -> String {
        tokio::time::sleep_until(self.expires_at).await;
        self.to_string()
    }

    /// Runs a request to the daemon, and fails if it exceeds the deadline.
    pub async fn run<T>(self, request: impl Future<Output = Result<T>>) -> Result<T> {
        let expires_at = self.expires_at.max(Instant::now() + REQUEST_TIMEOUT_MIN);
        tokio::time::timeout_at(expires_at, request).await.unwrap_or_else(|_| {
            let message = format!(
                "the daemon did not respond after {self}: the request may still take effect; \
                 check with `synod ps`"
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
        deadline.run(slow).await.expect("request meets the deadline");
        let start = Instant::now();
        assert_eq!(deadline.elapsed().await, "5s");
        assert_eq!(start.elapsed(), Duration::from_secs(1));
        let result = deadline.run(std::future::pending::<Result<()>>()).await;
        assert!(result.expect_err("deadline has passed").to_string().contains("after 5s"));
    }
}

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
    is_default: bool,
    is_suspended: bool,
}

impl CommandDeadline {
    pub fn new(timeout: Duration) -> Self {
        // Clamp the timeout to avoid overflow.
        let expires_at = Instant::now() + timeout.min(Duration::from_secs(1 << 32));
        Self { timeout, expires_at, is_default: false, is_suspended: false }
    }

    /// Uses `default` unless the user has chosen a timeout.
    pub fn with_default(chosen: Option<Duration>, default: Duration) -> Self {
        Self { is_default: chosen.is_none(), ..Self::new(chosen.unwrap_or(default)) }
    }

    /// Suspends a default timeout while the operation has its own deadline, and restarts it
    /// afterwards. A timeout that the user has chosen is unaffected.
    pub fn set_suspended(&mut self, is_suspended: bool) {
        if self.is_default && self.is_suspended != is_suspended {
            let remaining = if is_suspended { Duration::MAX } else { self.timeout };
            (self.expires_at, self.is_suspended) = (Self::new(remaining).expires_at, is_suspended);
        }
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

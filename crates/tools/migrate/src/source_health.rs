//! Whether the source still answers. A cluster that is gone changes nothing, and so would seem to be in
//! step for ever.

use std::time::{Duration, SystemTime};

use synod_operation::{Failure, FailureKind};
use synod_store::Error;
use tokio::time::{sleep, timeout};

use crate::Migration;
use crate::client::MigrationError;

/// From one question to the next, and after how long without an answer the source counts as silent.
const PROBE_INTERVAL: Duration = Duration::from_secs(1);
const PROBE_TIMEOUT: Duration = Duration::from_secs(3);

/// A cluster that is silent for longer does not just elect a leader.
const ELECTION_MAX: Duration = Duration::from_secs(5);

impl Migration<'_> {
    /// Asks the source for a sign of life now and then. Ends a cut-over that waits for one in vain.
    pub(crate) async fn monitor_source(&self) -> MigrationError {
        let start_probe = || (SystemTime::now(), Box::pin(self.source.store.newest_revision()));
        let (mut sent_at, mut probe) = start_probe();
        loop {
            // A late answer counts, so the question stays: a new one would begin a slow login anew.
            let result = timeout(PROBE_TIMEOUT, &mut probe).await;
            // Also a refusal is an answer.
            let is_reachable =
                matches!(result, Ok(Ok(_) | Err(Error::Denied { .. } | Error::Rejected(_))));
            let has_changed = self.unreachable_since.send_if_modified(|since| {
                let before = since.is_some();
                *since = if is_reachable { None } else { since.or(Some(sent_at)) };
                since.is_some() != before
            });
            if has_changed {
                self.progress.report_now();
            } else if !is_reachable {
                self.progress.report();
            }
            if self.cut_over.is_requested.get()
                && let Some(failure) = self.unreachable_error()
            {
                return MigrationError::Failed(failure.into());
            }
            if result.is_ok() {
                sleep(PROBE_INTERVAL).await;
                (sent_at, probe) = start_probe();
            }
        }
    }

    /// What there is to say when the source is gone.
    pub(crate) fn unreachable_error(&self) -> Option<Failure> {
        let since = (*self.unreachable_since.borrow())?;
        if since.elapsed().unwrap_or_default() < ELECTION_MAX {
            return None;
        }
        let message = format!(
            "the source, {}, has been unreachable since {}: {}. Once it answers, the same command with \
             --replace goes on",
            self.source,
            humantime::format_rfc3339_seconds(since),
            self.progress_summary()
        );
        Some(Failure::new(FailureKind::Unreachable, message))
    }
}

//! Detects an unreachable source. It produces no events, so the target would otherwise appear to be
//! in sync forever.

use std::time::{Duration, SystemTime};

use synod_operation::{Failure, FailureKind};
use synod_store::Error;
use tokio::time::{sleep, timeout};

use crate::Migration;
use crate::client::MigrationError;

const PROBE_INTERVAL: Duration = Duration::from_secs(1);
const PROBE_TIMEOUT: Duration = Duration::from_secs(3);

/// An outage longer than this is not just a leader election.
const ELECTION_MAX: Duration = Duration::from_secs(5);

impl Migration<'_> {
    /// Probes the source periodically. Returns an error if a cut-over is waiting for an unreachable
    /// source.
    pub(crate) async fn monitor_source(&self) -> MigrationError {
        let start_probe = || (SystemTime::now(), Box::pin(self.source.store.newest_revision()));
        let (mut sent_at, mut probe) = start_probe();
        loop {
            // Keep the probe running after a timeout, because a new one would restart a slow login.
            let result = timeout(PROBE_TIMEOUT, &mut probe).await;
            // A rejection also proves that the source is reachable.
            let is_reachable =
                matches!(result, Ok(Ok(_) | Err(Error::Denied { .. } | Error::Rejected(_))));
            let has_changed = self.unreachable_since.send_if_modified(|since| {
                let was_unreachable = since.is_some();
                *since = if is_reachable { None } else { since.or(Some(sent_at)) };
                since.is_some() != was_unreachable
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

    /// Returns the error to report if the source has been unreachable for longer than an election.
    pub(crate) fn unreachable_error(&self) -> Option<Failure> {
        let since = (*self.unreachable_since.borrow())?;
        if since.elapsed().unwrap_or_default() < ELECTION_MAX {
            return None;
        }
        let message = format!(
            "the source, {}, has been unreachable since {}: {}. Once it is reachable, resume by \
             running the same command with --replace",
            self.source,
            humantime::format_rfc3339_seconds(since),
            self.progress_summary()
        );
        Some(Failure::new(FailureKind::Unreachable, message))
    }
}

//! Detects instances that fail to reload their files.

use std::future::pending;
use std::time::Duration;

use synod_jobs::{AppStatus, ServiceStatus};
use tokio::time::{Instant, sleep_until};

/// A failure must last this long. Right after a change, it may still belong to the previous one.
const GRACE_PERIOD: Duration = Duration::from_secs(2);

#[derive(Debug, Default)]
pub(super) struct ReloadFailures {
    /// The last status, if it has a failure.
    failing: Option<AppStatus>,
    report_at: Option<Instant>,
}

impl ReloadFailures {
    pub(super) fn on_status(&mut self, status: &AppStatus) {
        let mut reloading = status.services.iter().flat_map(ServiceStatus::reloading_instances);
        if !reloading.any(|instance| instance.reload_error.is_some()) {
            *self = Self::default();
        } else if self.failing.replace(status.clone()).is_none() {
            self.report_at = Some(Instant::now() + GRACE_PERIOD);
        }
    }

    /// Returns the last status once for each failure that outlasts the grace period.
    ///
    /// Cancel safety: no failure is lost.
    pub(super) async fn next(&mut self) -> AppStatus {
        let Some((at, status)) = self.report_at.zip(self.failing.as_ref()) else {
            return pending().await;
        };
        sleep_until(at).await;
        self.report_at = None;
        status.clone()
    }
}

/// Returns each service whose files are not reloaded yet, with the reason.
pub(super) fn pending_reloads(status: &AppStatus) -> impl Iterator<Item = (String, String)> {
    status.services.iter().filter_map(|service| {
        let reloading = service.reloading_instances();
        let instance = reloading.max_by_key(|instance| instance.reload_error.is_some())?;
        let reason = instance.reload_error.as_deref().unwrap_or("reloading");
        Some((service.name.clone(), format!("{}: {reason}", instance.id)))
    })
}

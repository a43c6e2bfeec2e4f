//! Checks whether this node can run meshed instances.

use std::time::Duration;

use tokio::sync::watch;
use tokio::time::sleep;

/// No event announces that a package was installed.
const PROGRAMS_INTERVAL: Duration = Duration::from_secs(5);
const KERNEL_INTERVAL: Duration = Duration::from_secs(60);

/// Returns the reason and the remedy if this machine cannot run meshed instances. Starts a process.
pub async fn missing_mesh_support() -> Option<String> {
    let missing = tokio::task::spawn_blocking(synod_container::missing_support).await;
    describe(&missing.unwrap_or_default())
}

/// Like [`missing_mesh_support`], but only looks for files.
pub(crate) fn missing_programs() -> Option<String> {
    describe(&synod_container::missing_programs())
}

/// Updates `reason` until nothing is missing. Only a cluster's node tries the kernel's features in
/// advance; a single daemon does so when it applies a meshed app.
pub(crate) async fn monitor(reason: &watch::Sender<Option<String>>, is_cluster: bool) {
    loop {
        let (missing, interval) = match missing_programs() {
            None if is_cluster => (missing_mesh_support().await, KERNEL_INTERVAL),
            missing => (missing, PROGRAMS_INTERVAL),
        };
        reason.send_if_modified(|old| std::mem::replace(old, missing.clone()) != missing);
        if missing.is_none() {
            return;
        }
        sleep(interval).await;
    }
}

fn describe(missing: &[String]) -> Option<String> {
    (!missing.is_empty()).then(|| missing.join("; "))
}

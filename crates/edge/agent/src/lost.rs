//! Reports instances that exited while no daemon was running, as after a reboot.

use std::path::Path;
use std::sync::Arc;

use synod_jobs::{AssignmentWatch, StatusUpdate, StatusWriteError};
use synod_placement::InstanceStatus;
use synod_shim::InstanceDirectory;
use synod_store::Store;

use crate::offline::has_shim;

/// Marks the instances of `node` whose shims are gone as not ready, so that readers do not see a
/// stale status. The [agent](crate::Agent) reports their exits later.
///
/// # Errors
/// Fails if the store fails.
pub async fn report_lost_instances(
    store: Arc<dyn Store>,
    node: &str,
    data_dir: &Path,
) -> Result<(), StatusWriteError> {
    let (assigned, assignments) = AssignmentWatch::open(store, node).await?;
    let lost = assigned.into_iter().filter_map(|assignment| {
        let app = assignment.instance.app.clone();
        let status = assignment.status.filter(|status| status.ready)?;
        if has_shim(&InstanceDirectory::new(data_dir, &app, &status.id)) {
            return None;
        }
        let reason = Some("it exited while no daemon was running".to_owned());
        Some(StatusUpdate { app, status: InstanceStatus { ready: false, reason, ..status } })
    });
    let lost: Vec<_> = lost.collect();
    if lost.is_empty() { Ok(()) } else { assignments.writer().write(&lost).await }
}

//! Instances that ended while nobody looked, as when the machine was off.

use std::path::Path;
use std::sync::Arc;

use synod_jobs::{AssignmentWatch, StatusUpdate, StatusWriteError};
use synod_placement::InstanceStatus;
use synod_shim::InstanceDirectory;
use synod_store::Store;

use crate::offline::has_shim;

/// Has the store say that those of `node` take no requests whose shims are gone. Whoever asks from then on hears so; the
/// [agent](crate::Agent) finds out the rest.
///
/// # Errors
/// When the store fails.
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
        let reason = Some("it has ended while no daemon ran".to_owned());
        Some(StatusUpdate { app, status: InstanceStatus { ready: false, reason, ..status } })
    });
    let lost: Vec<_> = lost.collect();
    if lost.is_empty() { Ok(()) } else { assignments.writer().write(&lost).await }
}

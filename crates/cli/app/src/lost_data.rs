//! Reruns finished tasks after a user has deleted a data directory, for example to reset a
//! database.
//!
//! The tasks' inputs are unchanged but their output is gone: `initdb` must run again, and so must a
//! migration that depends on the database.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::io::ErrorKind;
use std::path::Path;

use anyhow::Result;
use synod_client::AdminClient;
use synod_jobs::AppStatus;
use synod_operation::{FailureKind, kind_of};
use synod_placement::ServiceState;
use synod_spec::{App, Kind};

use crate::needs::transitive_needs;

/// Returns the services whose data is gone. Call this before applying the app, which may recreate
/// the directories.
pub(crate) fn services_with_lost_data(app: &App) -> BTreeSet<String> {
    let services = app.services.values().filter(|service| !service.is_relocated());
    let lost =
        services.filter(|service| service.directories().any(|dir| is_lost(service.kind, &dir)));
    lost.map(|service| service.name.clone()).collect()
}

/// Returns whether `dir` is missing or, for a task, empty. A service may not have written anything
/// yet.
fn is_lost(kind: Kind, dir: &Path) -> bool {
    match fs::read_dir(dir) {
        Ok(mut entries) => kind == Kind::Task && entries.next().is_none(),
        Err(error) => error.kind() == ErrorKind::NotFound,
    }
}

/// Restarts the finished tasks whose data is gone, and maps each to the service that lost the data.
/// Calls `precondition` before the first restart.
///
/// Must precede other requests, so that dependents wait for the tasks instead of starting with an
/// empty directory.
pub(crate) async fn rerun_tasks(
    client: &AdminClient,
    app: &App,
    precondition: impl AsyncFnOnce() -> Result<()>,
) -> Result<BTreeMap<String, String>> {
    let lost = services_with_lost_data(app);
    let mut reruns = BTreeMap::new();
    if lost.is_empty() {
        return Ok(reruns);
    }
    let status = match client.app(&app.name).show().await {
        Ok(status) => status,
        Err(error) if kind_of(&error) == FailureKind::Unreachable => return Err(error),
        // The app is not running yet, or an older daemon uses another response format.
        Err(_) => return Ok(reruns),
    };
    for task in app.services.keys() {
        if let Some(owner) = lost_data_owner(&status, task, &lost) {
            reruns.insert(task.clone(), owner.to_owned());
        }
    }
    if !reruns.is_empty() {
        precondition().await?;
    }
    for task in reruns.keys() {
        client.app(&app.name).restart_service(task, None).await?;
    }
    Ok(reruns)
}

/// Returns the service whose lost data invalidates the finished `task`: the task itself or a
/// dependency.
pub(crate) fn lost_data_owner<'a>(
    status: &AppStatus,
    task: &str,
    lost: &'a BTreeSet<String>,
) -> Option<&'a str> {
    let service = status.services.iter().find(|service| service.name == task)?;
    let is_done = service.kind == Kind::Task
        && service.schedule.is_none()
        && service.summary.state == ServiceState::Done;
    let needed = transitive_needs(status, task);
    // A rebuilt read model uses a new directory, and the one in the manifest is deleted on purpose.
    let is_rebuilt = |name: &str| {
        let mut services = status.services.iter();
        services.any(|service| service.name == name && service.directories.current > 0)
    };
    let mut lost = lost.iter().map(String::as_str).filter(|name| is_done && !is_rebuilt(name));
    lost.find(|name| *name == task || needed.contains(name))
}

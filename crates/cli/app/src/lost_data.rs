//! Tasks that were done for data which somebody has removed since, to begin with an empty database.
//!
//! Nothing that they run from has changed, and still what they made is gone: `initdb` has to run again, and so
//! has the migration that needs the database.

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

/// The services whose data is gone. Looked for before an app is applied, which may start what makes a new
/// directory.
pub(crate) fn services_with_lost_data(app: &App) -> BTreeSet<String> {
    let services = app.services.values();
    let lost =
        services.filter(|service| service.directories().any(|dir| is_lost(service.kind, &dir)));
    lost.map(|service| service.name.clone()).collect()
}

/// A task has filled its directory, where a service may have had nothing to keep yet.
fn is_lost(kind: Kind, dir: &Path) -> bool {
    match fs::read_dir(dir) {
        Ok(mut entries) => kind == Kind::Task && entries.next().is_none(),
        Err(error) => error.kind() == ErrorKind::NotFound,
    }
}

/// Has the tasks run again that were done for data that is gone, and names whose data that was. It comes before
/// anything else is asked for: what needs them then waits for them, and does not begin with an empty directory.
/// `may` is asked first, unless there are none.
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
        // It does not run yet, or a daemon of an earlier release tells it otherwise.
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

/// Whose data the task was done for, if that is lost.
pub(crate) fn lost_data_owner<'a>(
    status: &AppStatus,
    task: &str,
    lost: &'a BTreeSet<String>,
) -> Option<&'a str> {
    let service = status.services.iter().find(|service| service.name == task)?;
    let is_done = service.kind == Kind::Task && service.summary.state == ServiceState::Done;
    let needed = transitive_needs(status, task);
    // What a rebuild has made is elsewhere, and what the manifest names is deleted then.
    let is_rebuilt = |name: &str| {
        let mut services = status.services.iter();
        services.any(|service| service.name == name && service.directories.current > 0)
    };
    let mut lost = lost.iter().map(String::as_str).filter(|name| is_done && !is_rebuilt(name));
    lost.find(|name| *name == task || needed.contains(name))
}

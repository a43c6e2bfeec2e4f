//! Copies data that the running app may be using.

use std::collections::BTreeSet;
use std::path::PathBuf;

use anyhow::Result;
use synod_cli_session::CliSession;
use synod_cli_session::deadline::CommandDeadline;
use synod_daemon::launch;
use synod_isolation::DataCopy;
use synod_operation::{Failure, FailureKind};
use synod_placement::ServiceState;
use synod_term::Exit;

use super::RehearseArgs;
use crate::app_watcher::ServiceGoal;
use crate::restart::transition;
use crate::watchdog::Watchdog;

/// Copies the app's data. With `--stop`, stops the services that use it during the copy. Returns
/// the directories that were in use.
pub(super) async fn save(
    session: &CliSession,
    args: &RehearseArgs,
    app: &str,
    copy: &mut DataCopy,
) -> Result<Vec<PathBuf>> {
    let live_dirs = copy.save(&args.allow)?;
    if live_dirs.is_empty() {
        return Ok(live_dirs);
    }
    let owners = copy.services(&live_dirs);
    if !args.stop {
        let message = format!(
            "{}: cannot copy data that is in use; nothing was started. Pass --stop to stop the \
             running services during the copy",
            Vec::from_iter(owners).join(", ")
        );
        return Err(Failure::new(FailureKind::Conflict, message).into());
    }
    let services = running_services(session, app, &owners).await?;
    let busy = if services.is_empty() {
        live_dirs.clone()
    } else {
        save_while_stopped(session, args, &services, copy).await?
    };
    let Some(directory) = busy.first() else { return Ok(live_dirs) };
    let message = format!(
        "cannot copy {}: a process outside this daemon's app uses it; nothing was started. Stop \
         that process, or name its daemon with --data-dir",
        directory.display()
    );
    Err(Failure::new(FailureKind::Conflict, message).into())
}

/// Returns the `owners` that run, as `APP/SERVICE`. Finished tasks and stopped services stay as they are.
async fn running_services(
    session: &CliSession,
    app: &str,
    owners: &BTreeSet<String>,
) -> Result<Vec<String>> {
    use ServiceState::{Done, Stopped, Stopping};
    let client = launch::find(&session.data_dir, &session.terminal).await?;
    let apps = session.with_retry(async || client.list_apps().await).await?;
    let jobs =
        apps.iter().filter(|overview| overview.app == app).flat_map(|overview| &overview.services);
    Ok(jobs
        .filter(|job| owners.contains(&job.service))
        .filter(|job| !matches!(job.state, Done | Stopped | Stopping))
        .map(|job| format!("{app}/{}", job.service))
        .collect())
}

/// Stops the services, copies the data and restarts them. A watchdog restarts them if this process
/// is killed. Returns the directories that were still in use.
async fn save_while_stopped(
    session: &CliSession,
    args: &RehearseArgs,
    services: &[String],
    copy: &mut DataCopy,
) -> Result<Vec<PathBuf>> {
    let deadline = || Some(CommandDeadline::new(args.wait));
    let watchdog = Watchdog::spawn(session, "restart", services)?;
    let saved = match transition(session, services, ServiceGoal::Stopped, deadline()).await {
        Ok(Exit::Interrupted) => {
            Err(Failure::new(FailureKind::Interrupted, "interrupted; nothing was rehearsed").into())
        }
        stopped => stopped.and_then(|_| copy.save(&args.allow)),
    };
    let restarted = transition(session, services, ServiceGoal::Replaced, deadline()).await;
    watchdog.disarm();
    restarted.and(saved)
}

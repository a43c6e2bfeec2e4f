//! `synod restart` and `synod stop`.

use std::collections::BTreeMap;

use anyhow::Result;
use clap::Args;
use synod_api::RestartBody;
use synod_build::{builds, sources};
use synod_cli_session::deadline::CommandDeadline;
use synod_cli_session::manifest_file::LocalManifest;
use synod_cli_session::wait::WaitArgs;
use synod_cli_session::{CliSession, resolve, run_app_command};
use synod_client::manifest::applied;
use synod_daemon::launch;
use synod_operation::{Failure, FailureKind, Interrupts, kind_of};
use synod_placement::{JobSummary, ServiceState};
use synod_spec::{App, Kind};
use synod_term::Exit;

use crate::app_watcher::{AppWatcher, ServiceGoal, WaitOutcome};
use crate::needs::sort_dependents_first;
use crate::{lost_data, watchdog};

/// Replace the instances of services.
///
/// The gateway drains each old instance before it is stopped. If a service has no other instance,
/// new requests wait for the replacement. To apply a changed manifest, use `synod up` instead. When
/// a whole app is restarted, tasks are skipped, and so are stopped services unless all are stopped.
#[derive(Debug, Args)]
pub struct RestartArgs {
    #[command(flatten)]
    selection: ServiceSelection,

    /// Wait until standard input closes, then restart, unless the input has cancelled the restart
    #[arg(long, hide = true)]
    when_abandoned: bool,
}

/// Stop services; `synod up` starts them again.
#[derive(Debug, Args)]
pub struct StopArgs {
    #[command(flatten)]
    selection: ServiceSelection,
}

#[derive(Debug, Args)]
struct ServiceSelection {
    /// The services, each as SERVICE or APP/SERVICE, or APP for all services of an app
    /// [default: the app of the nearest app.toml, in this directory or above]
    #[arg(value_name = "SERVICE")]
    services: Vec<String>,

    #[command(flatten)]
    wait: WaitArgs,
}

pub fn run(session: &CliSession, args: &RestartArgs) -> Result<Exit> {
    run_app_command(session, execute(session, args))
}

async fn execute(session: &CliSession, args: &RestartArgs) -> Result<Exit> {
    if args.when_abandoned && !watchdog::wait_until_abandoned()? {
        return Ok(Exit::Success);
    }
    transition_selected(session, &args.selection, ServiceGoal::Replaced).await
}

pub fn run_stop(session: &CliSession, args: &StopArgs) -> Result<Exit> {
    run_app_command(session, execute_stop(session, args))
}

async fn execute_stop(session: &CliSession, args: &StopArgs) -> Result<Exit> {
    transition_selected(session, &args.selection, ServiceGoal::Stopped).await
}

async fn transition_selected(
    session: &CliSession,
    selection: &ServiceSelection,
    goal: ServiceGoal,
) -> Result<Exit> {
    transition(session, &selection.services, goal, selection.wait.deadline()).await
}

/// Restarts or stops the services in `names`, and waits for them if there is a `deadline`.
pub(crate) async fn transition(
    session: &CliSession,
    names: &[String],
    goal: ServiceGoal,
    deadline: Option<CommandDeadline>,
) -> Result<Exit> {
    let client = launch::find(&session.data_dir, &session.terminal).await?;
    let apps = session.with_retry(async || client.list_apps().await).await?;
    let manifest = LocalManifest::find_among(&apps);
    let select = |filter: fn(&JobSummary) -> bool| {
        resolve::services(&apps, names, manifest.as_ref(), filter)
    };
    // Resolve all names before acting on any. A whole-app restart skips tasks, and skips stopped
    // services unless all are stopped.
    let mut targets = match goal {
        ServiceGoal::Replaced => {
            let running = select(|service| service.kind == Kind::Service && !is_stopped(service))?;
            if running.is_empty() {
                select(|service| service.kind == Kind::Service)?
            } else {
                running
            }
        }
        // A scheduled task is done, with no desired instance.
        ServiceGoal::Stopped => select(|it| it.state != ServiceState::Done || it.desired == 0)?,
    };
    if targets.is_empty() {
        let message = "the app has only tasks; name the tasks to run again";
        return Err(Failure::new(FailureKind::Usage, message).into());
    }
    let (progress_text, done_text) = match goal {
        ServiceGoal::Replaced => ("restarting", "has been replaced"),
        ServiceGoal::Stopped => ("stopping", "has stopped"),
    };
    let mut external = Vec::new();
    let mut baselines = BTreeMap::new();
    for (app, services) in &mut targets {
        let status = session.with_retry(async || client.app(app).show().await).await?;
        baselines.insert(app.clone(), status.clone());
        if goal == ServiceGoal::Stopped && services.len() > 1 {
            sort_dependents_first(&status, services);
        }
        let applied = match apps.iter().find(|overview| overview.app == *app) {
            Some(overview) if goal == ServiceGoal::Replaced => {
                applied(&client, &overview.app, &overview.path).await
            }
            _ => None,
        };
        // In a cluster, the data may be on another machine.
        if let Some(app) = &applied
            && !session.is_cluster()?
        {
            for (task, owner) in lost_data::rerun_tasks(&client, app, async || Ok(())).await? {
                let name = &app.name;
                let message = format!("{name}/{task} runs again: the data of {owner} is gone");
                session.terminal.info(&message);
            }
        }
        let digests = applied.and_then(|app| current_digests(session, &app));
        for service in services {
            match goal {
                ServiceGoal::Replaced => {
                    client.app(app).restart_service(service, digests.as_ref()).await?;
                }
                ServiceGoal::Stopped => client.app(app).stop_service(service).await?,
            }
            let name = format!("{app}/{service}");
            if status.services.iter().any(|it| it.name == *service && it.external.is_some()) {
                let effect = if goal == ServiceGoal::Stopped { "no requests" } else { "requests" };
                session.terminal.info(&format!(
                    "{name} is external: Synod sends it {effect}, and leaves its instances alone"
                ));
                external.push(name);
            } else {
                session.terminal.info(&format!("{progress_text} {name}"));
            }
        }
    }
    let Some(deadline) = deadline else { return Ok(Exit::Success) };
    let mut interrupts = Interrupts::new()?;
    for (app, services) in &targets {
        let outcome = session.with_retry(async || {
            let mut watcher = AppWatcher::open(&client, app, session.terminal).await?;
            watcher.set_baseline(&baselines[app]);
            watcher.wait_for_goal(goal, services, &mut interrupts, deadline).await
        });
        let outcome = match outcome.await {
            Err(error) if kind_of(&error) == FailureKind::NotFound => {
                session.terminal.info(&format!("{app} was taken down"));
                launch::shutdown_if_idle(&client, &session.data_dir).await?;
                WaitOutcome::Gone
            }
            outcome => outcome?,
        };
        match outcome {
            WaitOutcome::Settled => {}
            WaitOutcome::Paused => continue,
            WaitOutcome::Interrupted => return Ok(Exit::Interrupted),
            // A removed app counts as stopped.
            WaitOutcome::Gone if goal == ServiceGoal::Stopped => continue,
            WaitOutcome::Gone => return Ok(Exit::Conflict),
        }
        for service in services {
            let name = format!("{app}/{service}");
            let mut before = baselines[app].services.iter();
            let is_scheduled = before.any(|it| it.name == *service && it.schedule.is_some());
            if is_scheduled && goal == ServiceGoal::Replaced {
                session.terminal.info(&format!(
                    "{name} is active. A restart neither starts nor stops a run; `synod run` and \
                     `synod task cancel` do"
                ));
            } else if !external.contains(&name) {
                session.terminal.info(&format!("{name} {done_text}"));
            }
        }
    }
    Ok(Exit::Success)
}

/// Returns the digests of the current builds and sources. The restart records them, so that the
/// next `synod up` does not replace the instances again.
pub(crate) fn current_digests(session: &CliSession, app: &App) -> Option<RestartBody> {
    if session.data_dir.is_remote() && !app.is_relocated() {
        return None;
    }
    let builds = builds::digests(app).ok()?;
    Some(RestartBody { builds, sources: sources::find(app, &session.data_dir).sources })
}

fn is_stopped(service: &JobSummary) -> bool {
    matches!(service.state, ServiceState::Stopped | ServiceState::Stopping)
}

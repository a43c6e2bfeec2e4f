//! Waits until every instance has a changed configuration or secret.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use anyhow::Result;
use synod_cli_session::CliSession;
use synod_cli_session::rollout_tracker::{
    RolloutTracker, awaiting_promotion, check_halted_needs, is_advancing, promotion_hints,
};
pub(crate) use synod_cli_session::wait::WaitArgs;
use synod_jobs::{AppStatus, ServiceStatus};
use synod_operation::{Failure, FailureKind, Interrupts, kind_of};
use synod_placement::ServiceState;
use synod_term::Exit;

use crate::target::TargetApp;

/// The wait polls, because a watch may start with a status from before the change.
const POLL_INTERVAL: Duration = Duration::from_millis(50);
const ROLLOUT_POLL_INTERVAL: Duration = Duration::from_millis(250);
const NOTICE_DELAY: Duration = Duration::from_secs(3);

#[derive(Clone, Copy, Debug)]
pub(crate) enum ChangedValue<'a> {
    /// A configuration, and the apps whose services use it.
    Config {
        name: &'a str,
        apps: &'a [String],
        release: Option<u64>,
    },
    Secret(&'a str),
}

/// A service that does not have the change yet.
struct PendingService {
    name: String,
    reason: String,
    is_failing: bool,
}

/// Waits for the services that use `changed`. An error names `undo_command`, unless it is empty.
pub(crate) async fn wait_for_rollout(
    session: &CliSession,
    target: &TargetApp,
    wait: &WaitArgs,
    changed: ChangedValue<'_>,
    undo_command: &str,
) -> Result<Exit> {
    let Some(mut deadline) = wait.deadline() else { return Ok(Exit::Success) };
    let terminal = &session.terminal;
    let mut interrupts = Interrupts::new()?;
    let mut trackers = BTreeMap::<String, RolloutTracker>::new();
    let mut notice_at = Some(Instant::now() + NOTICE_DELAY);
    let mut pending = Vec::new();
    let (kind, summary) = loop {
        let apps = tokio::select! {
            biased;
            () = interrupts.next() => break (FailureKind::Interrupted, "interrupted".to_owned()),
            apps = session.with_retry(async || affected_apps(target, changed).await) => match apps {
                Ok(apps) => apps,
                Err(error) => break (kind_of(&error), format!("cannot tell whether the instances have the change: {error:#}")),
            },
            waited = deadline.elapsed() => break (FailureKind::TimedOut, format!("the change is not complete after {waited}")),
        };
        pending.clear();
        let is_affected = |service: &ServiceStatus| uses_value(service, &target.app, changed);
        for app in &apps {
            let mut status = app.clone();
            status.services.retain(is_affected);
            let tracker = trackers.entry(status.app.clone()).or_default();
            check_rollouts(session, target, changed, tracker, &status).await?;
            check_halted_needs(app, is_affected)?;
            let paused = awaiting_promotion(app);
            let services = status.services.iter().filter(|it| !paused.contains(&&*it.name));
            pending.extend(services.filter_map(check_service));
        }
        if pending.is_empty() {
            apps.iter().flat_map(promotion_hints).for_each(|hint| terminal.info(&hint));
            return Ok(Exit::Success);
        }
        if pending.iter().any(|service| service.is_failing) {
            break (FailureKind::Failed, "a service fails with the change".to_owned());
        }
        let has_rollout = apps.iter().flat_map(|app| &app.services).any(is_advancing);
        deadline.set_suspended(has_rollout);
        if notice_at.take_if(|at| *at <= Instant::now()).is_some() && !has_rollout {
            terminal.info(&format!("still waiting:{}", format_pending(&pending)));
        }
        tokio::time::sleep(if has_rollout { ROLLOUT_POLL_INTERVAL } else { POLL_INTERVAL }).await;
    };
    let mut message = format!(
        "{summary}{}\nthe change is stored, and Synod keeps applying it",
        format_pending(&pending)
    );
    if let Some(service) = pending.iter().find(|service| service.is_failing) {
        message += &format!("; see `synod logs {}`", service.name);
    }
    if !undo_command.is_empty() {
        message += &format!("\nto undo it, run `{undo_command}`");
    }
    Err(Failure::new(kind, message).into())
}

/// Prints the progress of canary and blue-green rollouts, and fails if one does.
async fn check_rollouts(
    session: &CliSession,
    target: &TargetApp,
    changed: ChangedValue<'_>,
    tracker: &mut RolloutTracker,
    status: &AppStatus,
) -> Result<()> {
    // The rollout may have been reverted before the first poll.
    for service in status.services.iter().filter(|_| status.app == target.app) {
        if let ChangedValue::Config { release: Some(release), .. } = changed
            && let Some(rollout) = &service.rollout
            && rollout.state.releases.contains(&release)
        {
            tracker.follow(&service.name, rollout.state.id);
        }
    }
    let terminal = &session.terminal;
    tracker.progress(status, terminal).iter().for_each(|line| terminal.info(line));
    let failure = tracker.take_failure(&target.client, status, terminal).await;
    failure.map_or(Ok(()), |failure| Err(failure.into()))
}

fn uses_value(service: &ServiceStatus, owner: &str, changed: ChangedValue<'_>) -> bool {
    match changed {
        ChangedValue::Config { name, .. } => service
            .bindings
            .configs
            .values()
            .any(|config| config.app == owner && config.name == name),
        ChangedValue::Secret(name) => service.bindings.secrets.contains_key(name),
    }
}

async fn affected_apps(target: &TargetApp, changed: ChangedValue<'_>) -> Result<Vec<AppStatus>> {
    let apps = match changed {
        ChangedValue::Config { apps, .. } => apps,
        ChangedValue::Secret(_) => std::slice::from_ref(&target.app),
    };
    let mut statuses = Vec::new();
    for app in apps {
        let status = match target.client.app(app).show().await {
            Err(error) if kind_of(&error) == FailureKind::NotFound => continue,
            status => status?,
        };
        statuses.push(status);
    }
    Ok(statuses)
}

fn check_service(service: &ServiceStatus) -> Option<PendingService> {
    let summary = &service.summary;
    let (reason, is_failing) = match (summary.state, service.failed_reload()) {
        (ServiceState::Done | ServiceState::Stopped | ServiceState::Stopping, _) => return None,
        (_, Some((_, error))) => (error.to_owned(), true),
        (ServiceState::Ready, None) => {
            (format!("{} is reloading", service.reloading_instances().next()?.id), false)
        }
        (state, None) => {
            let mut reason = summary.reason.clone().unwrap_or_else(|| state.to_string());
            let progress = service.rollout.iter().flat_map(|rollout| &rollout.progress);
            reason.extend(progress.flat_map(|it| &it.waiting).map(|it| format!("; {it}")));
            (reason, service.keeps_failing())
        }
    };
    Some(PendingService { name: format!("{}/{}", summary.app, service.name), reason, is_failing })
}

fn format_pending(pending: &[PendingService]) -> String {
    pending.iter().map(|service| format!("\n  {}: {}", service.name, service.reason)).collect()
}

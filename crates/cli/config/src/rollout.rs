//! Waits until every instance has a changed configuration or secret.

use std::time::{Duration, Instant};

use anyhow::Result;
use synod_cli_session::CliSession;
pub(crate) use synod_cli_session::wait::WaitArgs;
use synod_jobs::{AppStatus, ServiceStatus};
use synod_operation::{Failure, FailureKind, Interrupts, kind_of};
use synod_placement::ServiceState;
use synod_term::Exit;

use crate::target::TargetApp;

/// The wait polls, because a watch may start with a status from before the change.
const POLL_INTERVAL: Duration = Duration::from_millis(50);
const NOTICE_DELAY: Duration = Duration::from_secs(3);

#[derive(Clone, Copy, Debug)]
pub(crate) enum ChangedValue<'a> {
    /// A configuration, and the apps whose services use it.
    Config {
        name: &'a str,
        apps: &'a [String],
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
    let Some(deadline) = wait.deadline() else { return Ok(Exit::Success) };
    let mut interrupts = Interrupts::new()?;
    let mut pending = Vec::new();
    let (kind, summary) = tokio::select! {
        biased;
        () = interrupts.next() => (FailureKind::Interrupted, "interrupted".to_owned()),
        polled = poll(session, target, changed, &mut pending) => match polled {
            Ok(()) if pending.is_empty() => return Ok(Exit::Success),
            Ok(()) => (FailureKind::Failed, "a service fails with the change".to_owned()),
            Err(error) => (kind_of(&error), format!("cannot tell whether the instances have the change: {error:#}")),
        },
        waited = deadline.elapsed() => (FailureKind::TimedOut, format!("the change is not complete after {waited}")),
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

/// Updates `pending` until it is empty or a service has failed.
async fn poll(
    session: &CliSession,
    target: &TargetApp,
    changed: ChangedValue<'_>,
    pending: &mut Vec<PendingService>,
) -> Result<()> {
    let mut notice_at = Some(Instant::now() + NOTICE_DELAY);
    loop {
        *pending = session.with_retry(async || list_pending(target, changed).await).await?;
        if pending.is_empty() || pending.iter().any(|service| service.is_failing) {
            return Ok(());
        }
        if notice_at.take_if(|at| *at <= Instant::now()).is_some() {
            session.terminal.info(&format!("still waiting:{}", format_pending(pending)));
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

async fn list_pending(
    target: &TargetApp,
    changed: ChangedValue<'_>,
) -> Result<Vec<PendingService>> {
    let apps = match changed {
        ChangedValue::Config { apps, .. } => apps,
        ChangedValue::Secret(_) => std::slice::from_ref(&target.app),
    };
    let is_affected = |service: &&ServiceStatus| match changed {
        ChangedValue::Config { name, .. } => service
            .bindings
            .configs
            .values()
            .any(|config| config.app == target.app && config.name == name),
        ChangedValue::Secret(name) => service.bindings.secrets.contains_key(name),
    };
    let mut pending = Vec::new();
    for app in apps {
        let AppStatus { services, .. } = match target.client.app(app).show().await {
            Err(error) if kind_of(&error) == FailureKind::NotFound => continue,
            status => status?,
        };
        pending.extend(services.iter().filter(is_affected).filter_map(check_service));
    }
    Ok(pending)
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
            (summary.reason.clone().unwrap_or_else(|| state.to_string()), service.keeps_failing())
        }
    };
    Some(PendingService { name: format!("{}/{}", summary.app, service.name), reason, is_failing })
}

fn format_pending(pending: &[PendingService]) -> String {
    pending.iter().map(|service| format!("\n  {}: {}", service.name, service.reason)).collect()
}

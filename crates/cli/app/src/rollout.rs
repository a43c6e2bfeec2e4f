//! `synod rollout`.

use std::time::Duration;

use anyhow::Result;
use clap::{Args, Subcommand};
use serde_json::json;
use synod_api::PromoteBody;
use synod_cli_session::deadline::CommandDeadline;
use synod_cli_session::rollout_text::report;
use synod_cli_session::rollout_tracker::{
    RolloutTracker, awaiting_promotion, check_halted_needs, describe_revert, is_advancing,
    promotion_hints,
};
use synod_cli_session::wait::WaitArgs;
use synod_cli_session::{CliSession, run_app_command};
use synod_jobs::ServiceStatus;
use synod_operation::{Failure, FailureKind};
use synod_placement::{JobState, RolloutPhase, ServiceState};
use synod_term::Exit;

use crate::service_target::{CommonArgs, ServiceTarget, note_unknown_outcome, wait_within};

const STATUS_COMMAND: &str = "synod rollout status";

/// Show, promote and abort canary and blue-green rollouts.
#[derive(Debug, Args)]
pub struct RolloutArgs {
    #[command(subcommand)]
    command: RolloutCommand,

    #[command(flatten)]
    common: CommonArgs,
}

#[derive(Debug, Subcommand)]
enum RolloutCommand {
    /// Show each service's newest rollout, with the measurements of both versions
    Status {
        /// The service [default: all]
        service: Option<String>,

        /// Wait until the rollouts end or pause, and exit with 1 if one is reverted or halted
        #[arg(long)]
        wait: bool,

        /// With --wait, exit with 5 after this time [default: no limit]
        #[arg(long, requires = "wait", value_name = "DURATION", value_parser = humantime::parse_duration)]
        timeout: Option<Duration>,
    },
    /// End the current step, regardless of its gate
    Promote {
        /// The service [default: the only one with an unfinished rollout]
        service: Option<String>,

        /// Skip all remaining steps; also promotes a halted rollout
        #[arg(long)]
        full: bool,
    },
    /// Return all requests to the stable version, and restore its release
    ///
    /// Exits with 1 if the release cannot be restored, so that the rollout halts.
    Abort {
        /// The service [default: the only one with an unfinished rollout]
        service: Option<String>,

        #[command(flatten)]
        wait: WaitArgs,
    },
}

pub fn run(session: &CliSession, args: &RolloutArgs) -> Result<Exit> {
    run_app_command(session, execute(session, args))
}

async fn execute(session: &CliSession, args: &RolloutArgs) -> Result<Exit> {
    use RolloutCommand::{Abort, Promote, Status};
    let (Abort { service, .. } | Promote { service, .. } | Status { service, .. }) = &args.command;
    let mut target = ServiceTarget::find(session, &args.common, service.as_deref()).await?;
    if service.is_none() && !matches!(args.command, Status { .. }) {
        target.service = only_open_rollout(&target).await?;
    }
    let mut exit = Exit::Success;
    match &args.command {
        Abort { wait, .. } => exit = abort(&target, wait).await?,
        Promote { full, .. } => {
            let promoted =
                target.api().promote_rollout(&target.service, &PromoteBody { full: *full });
            promoted.await.map_err(|error| note_unknown_outcome(error, STATUS_COMMAND))?;
        }
        Status { wait: false, .. } => {}
        Status { timeout, .. } => {
            let deadline = CommandDeadline::new(timeout.unwrap_or(Duration::MAX));
            if let Some(failure) = wait_within(deadline, STATUS_COMMAND, follow(&target)).await? {
                if target.is_json {
                    print_status(&target).await?;
                }
                return Err(failure.into());
            }
        }
    }
    print_status(&target).await?;
    Ok(exit)
}

async fn only_open_rollout(target: &ServiceTarget<'_>) -> Result<String> {
    // A stopped service keeps its rollout.
    let is_open = |service: &ServiceStatus| {
        service.desired != JobState::Remove
            && service.rollout.as_ref().is_some_and(|rollout| rollout.stable_version.is_some())
    };
    let open = target.services().await?.into_iter().filter(is_open);
    match &open.map(|service| service.name).collect::<Vec<_>>()[..] {
        [] => Err(target.conflict("has no rollout in progress")),
        [only] => Ok(only.clone()),
        several => {
            let message =
                format!("{target} has several rollouts; name one: {}", several.join(", "));
            Err(Failure::new(FailureKind::Usage, message).into())
        }
    }
}

async fn abort(target: &ServiceTarget<'_>, wait: &WaitArgs) -> Result<Exit> {
    let id = target.api().abort_rollout(&target.service).await?.id;
    let Some(deadline) = wait.deadline() else { return Ok(Exit::Success) };
    let ended = target.watch(|service| {
        match service.rollout.as_ref().filter(|it| it.state.id == id).map(|it| it.state.phase) {
            Some(RolloutPhase::Failing) => Ok(None),
            Some(RolloutPhase::Halted) => Ok(Some(Exit::Failed)),
            Some(RolloutPhase::Reverted) => Ok(Some(Exit::Success)),
            _ => Err(target.conflict("was changed by another command")),
        }
    });
    wait_within(deadline, STATUS_COMMAND, ended).await
}

/// Waits for the newest rollouts, even if they have already ended, and returns their failure.
async fn follow(target: &ServiceTarget<'_>) -> Result<Option<Failure>> {
    let terminal = &target.session.terminal;
    let mut tracker = RolloutTracker::default();
    let services = target.services().await?;
    let ids = || services.iter().filter_map(|it| Some((&it.name, it.rollout.as_ref()?.state.id)));
    let newest = ids().map(|(_, id)| id).max();
    ids().filter(|(_, id)| Some(*id) == newest).for_each(|(name, id)| tracker.follow(name, id));
    let ended = target.watch_app(async |app| {
        let mut status = app.clone();
        status.services.retain(|service| target.is_selected(service) && service.rollout.is_some());
        tracker.progress(&status, terminal).iter().for_each(|line| terminal.info(line));
        if let Some(failure) = tracker.take_failure(&target.client, &status, terminal).await {
            return Ok(Some(Some(failure)));
        }
        if let Some(service) = status.services.iter().find(|service| service.keeps_failing()) {
            anyhow::bail!(
                "{}/{} keeps failing; `synod why` shows the cause",
                app.app,
                service.name
            );
        }
        if let Err(failure) = check_halted_needs(&app, |service| target.is_selected(service)) {
            return Ok(Some(Some(failure)));
        }
        let paused = awaiting_promotion(&app);
        let mut others = status.services.iter().filter(|it| !paused.contains(&&*it.name));
        if others.any(|it| is_advancing(it) || it.summary.state == ServiceState::Updating) {
            return Ok(None);
        }
        promotion_hints(&app).for_each(|hint| terminal.info(&hint));
        Ok(Some(None))
    });
    ended.await
}

async fn print_status(target: &ServiceTarget<'_>) -> Result<()> {
    let terminal = &target.session.terminal;
    let services = target.services().await?;
    let rollouts: Vec<_> =
        services.iter().filter_map(|it| Some((it, it.rollout.as_ref()?))).collect();
    if target.is_json {
        let by_service: serde_json::Map<_, _> = rollouts
            .iter()
            .map(|(service, rollout)| (service.name.clone(), json!(rollout)))
            .collect();
        return target.print_json(&json!({ "app": target.app, "rollouts": by_service }));
    }
    if rollouts.is_empty() {
        terminal.info(&format!("{target} has no rollout"));
    }
    for (service, rollout) in rollouts {
        let mut lines = report(service, &terminal.for_stdout());
        lines.extend(describe_revert(&target.client, &target.app, &rollout.state).await);
        terminal.print(&lines.join("\n"))?;
    }
    Ok(())
}

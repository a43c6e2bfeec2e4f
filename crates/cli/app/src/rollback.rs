//! `synod rollback`.

use anyhow::Result;
use clap::Args;
use synod_api::{RollbackBody, RollbackResponse};
use synod_cli_session::deadline::CommandDeadline;
use synod_cli_session::rollout_tracker::RolloutTracker;
use synod_cli_session::wait::WaitArgs;
use synod_cli_session::{CliSession, resolve, run_app_command};
use synod_client::AdminClient;
use synod_daemon::launch;
use synod_jobs::ApplyPlan;
use synod_operation::{Failure, FailureKind, Interrupts};
use synod_releases::rollback::default_target;
use synod_term::{Exit, OutputFormat};

use crate::app_watcher::WaitOutcome;
use crate::caller_env;
use crate::restart::current_digests;
use crate::up::watch_app;

/// Restore the manifest, configurations, images and artifacts of an earlier release of a running app.
///
/// The rollback is a new release, and replaces only the services that differ. It keeps the current
/// secrets, data and environment. It changes no file, so it cannot bring back programs that run
/// from the project's directory, and the next `synod up` applies the manifest file again.
#[derive(Debug, Args)]
pub struct RollbackArgs {
    /// The release, from `synod release ls` [default: the one before the last change, not counting
    /// changes of secrets]
    release: Option<u64>,

    /// The app, by name or manifest [default: the app of the nearest app.toml]
    #[arg(long, value_name = "APP")]
    app: Option<String>,

    /// Print what would change, without changing anything
    #[arg(long)]
    plan: bool,

    /// The reason, which is stored with the new release
    #[arg(long, short, value_name = "TEXT")]
    message: Option<String>,

    /// Allow a release that was applied from another manifest file
    #[arg(long)]
    force: bool,

    #[command(flatten)]
    wait: WaitArgs,

    /// The output format
    #[arg(long, short, value_enum, default_value_t, value_name = "FORMAT")]
    output: OutputFormat,
}

pub fn run(session: &CliSession, args: &RollbackArgs) -> Result<Exit> {
    run_app_command(session, execute(session, args))
}

async fn execute(session: &CliSession, args: &RollbackArgs) -> Result<Exit> {
    let terminal = &session.terminal;
    let client = launch::find(&session.data_dir, terminal).await?;
    let app = resolve::app(&client, args.app.as_deref()).await?;
    let body = session.with_retry(async || request(session, &client, &app, args).await).await?;
    let mut interrupts = Interrupts::new()?;
    // The body names its release, so a retry does not undo the first attempt.
    let response = session.with_retry(async || client.app(&app).roll_back(&body).await);
    let response = interrupts.defer_during(terminal, response).await?;
    match args.output {
        OutputFormat::Json => terminal.print(&serde_json::to_string_pretty(&response)?)?,
        OutputFormat::Table if args.plan => terminal.print(&format_response(&response, true))?,
        OutputFormat::Table => terminal.info(&format_response(&response, false)),
    }
    match args.wait.deadline().filter(|_| !args.plan) {
        Some(deadline) => wait(session, &client, &response.plan, deadline, &mut interrupts).await,
        None => Ok(Exit::Success),
    }
}

/// Chooses the release, and reads the current state of the files that it names.
async fn request(
    session: &CliSession,
    client: &AdminClient,
    app: &str,
    args: &RollbackArgs,
) -> Result<RollbackBody> {
    let releases = client.app(app).list_releases().await?.releases;
    let number = args.release.map_or_else(|| default_target(app, &releases), Ok);
    let number = number.map_err(|error| Failure::new(FailureKind::NotFound, error.to_string()))?;
    let target = client.app(app).show_release(number).await?.manifest.app;
    Ok(RollbackBody {
        release: Some(number),
        plan: args.plan,
        force: args.force,
        programs: current_digests(session, &target),
        files: Some(caller_env::readable_files(&target, &session.terminal)),
        author: session.author(),
        message: args.message.clone(),
    })
}

fn format_response(
    RollbackResponse { to, plan, not_restored }: &RollbackResponse,
    with_diffs: bool,
) -> String {
    let plan = if with_diffs { format!("{plan:#}") } else { plan.to_string() };
    format!("rollback to release {to}\n{plan}\nnot restored:\n  {}", not_restored.join("\n  "))
}

async fn wait(
    session: &CliSession,
    client: &AdminClient,
    plan: &ApplyPlan,
    deadline: CommandDeadline,
    interrupts: &mut Interrupts,
) -> Result<Exit> {
    let app = &plan.app;
    let Some(mut watcher) = watch_app(session, client, app).await? else { return Ok(Exit::Failed) };
    watcher.rollouts = RolloutTracker::from_plan(plan);
    let hint = format!(
        "the rollback stays in effect, and running instances keep running. `synod why` shows the \
         cause, and `synod release ls --app {app}` lists other releases"
    );
    Ok(match watcher.wait_until_settled(interrupts, deadline, &hint).await? {
        WaitOutcome::Gone => Exit::Failed,
        WaitOutcome::Interrupted => {
            session.terminal.info("the rollback continues; `synod ps` shows its progress");
            Exit::Interrupted
        }
        WaitOutcome::Paused | WaitOutcome::Settled => Exit::Success,
    })
}

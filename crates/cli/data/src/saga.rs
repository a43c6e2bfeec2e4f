//! `synod saga`: starts, inspects and resolves sagas.

mod display;
mod json;
mod restored;

use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use clap::{Args, Subcommand, ValueEnum};
use serde_json::value::{RawValue, to_raw_value};
use synod_api::{SagaDecision, SagaDecisionDetails, SagaListParams};
use synod_cli_session::{CliSession, run_app_command};
use synod_client::decode_saga;
use synod_operation::{Failure, FailureKind, kind_of};
use synod_sagas::SagaView;
use synod_term::{Exit, OutputFormat};
use tokio::time::sleep;

use crate::target_app::TargetApp;
use json::pretty;

const LONG_POLL_TIMEOUT: Duration = Duration::from_secs(10);
/// The delay between attempts while the daemon is unreachable.
const RETRY_DELAY: Duration = Duration::from_millis(200);

/// Start and inspect sagas, and resolve stuck ones.
#[derive(Debug, Args)]
pub struct SagaArgs {
    /// The app [default: the app of the nearest app.toml, or the only app]
    #[arg(long, global = true, value_name = "APP")]
    app: Option<String>,

    /// The output format
    #[arg(long, value_enum, default_value_t, global = true)]
    output: OutputFormat,

    #[command(subcommand)]
    command: SagaCommand,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
enum SagaStateArg {
    Done,
    GivenUp,
    Running,
    Stuck,
    Undone,
}

#[derive(Debug, Subcommand)]
enum SagaCommand {
    /// List sagas: stuck ones first, then running ones, then the most recently finished
    Ls {
        /// List only sagas in this state
        #[arg(long, value_enum)]
        state: Option<SagaStateArg>,
        /// List only sagas of this name
        #[arg(long, value_name = "NAME")]
        saga: Option<String>,
        /// The maximum number of sagas to list
        #[arg(long, short = 'n', value_name = "COUNT", default_value_t = 20)]
        limit: usize,
    },
    /// Show a saga's steps and the log lines that mention it
    Show {
        /// The saga's id
        id: String,
    },
    /// Start a saga of the manifest and wait for it to finish
    ///
    /// Exits with 0 if the saga is done, with 1 if it was undone or given up, and with 5 if it has
    /// not finished.
    Start {
        /// The saga's name in the manifest
        saga: String,
        /// The input that the steps receive, as JSON
        #[arg(long, value_name = "JSON", default_value = "null", value_parser = parse_json)]
        input: Box<RawValue>,
        /// An idempotency key; repeating the command with the same key starts no second saga
        #[arg(long, value_name = "KEY")]
        key: Option<String>,
        /// The time to wait for the saga to finish
        #[arg(long, value_name = "DURATION", default_value = "30s", value_parser = humantime::parse_duration)]
        wait: Duration,
    },
    /// Approve a step that waits for approval
    Approve {
        #[command(flatten)]
        step_ref: SagaStepArgs,
        /// The step's response, which later steps receive, as JSON
        #[arg(long, value_name = "JSON", value_parser = parse_json)]
        answer: Option<Box<RawValue>>,
    },
    /// Refuse a step that waits for approval; earlier steps are undone
    Refuse {
        #[command(flatten)]
        step_ref: SagaStepArgs,
        /// The reason for refusing the step
        #[arg(long, value_name = "TEXT")]
        reason: Option<String>,
    },
    /// Retry a failed step or undo immediately, or continue after a restore
    Retry {
        #[command(flatten)]
        target: SagaTargetArgs,
        /// The step's name [default: the only step to which the command applies]
        #[arg(long, value_name = "NAME", conflicts_with = "restored")]
        step: Option<String>,
        /// Replace the input that steps receive from here on, as JSON
        #[arg(long, value_name = "JSON", value_parser = parse_json, conflicts_with = "restored")]
        input: Option<Box<RawValue>>,
        /// Take each step's `call` and `undo` from the current manifest
        #[arg(long, conflicts_with = "restored")]
        renew: bool,
    },
    /// Skip a step or its undo, and continue the saga
    Skip {
        #[command(flatten)]
        step_ref: SagaStepArgs,
    },
    /// Undo all completed steps, if the saga can still be undone
    Undo {
        #[command(flatten)]
        target: SagaTargetArgs,
    },
    /// Abandon a saga as it is; no further step is run or undone
    GiveUp {
        #[command(flatten)]
        target: SagaTargetArgs,
    },
}

/// One saga, or all restored ones.
#[derive(Debug, Args)]
struct SagaTargetArgs {
    /// The saga's id
    #[arg(required_unless_present = "restored")]
    id: Option<String>,
    /// Apply to all sagas of the app that wait for a decision after a restore
    #[arg(long, conflicts_with = "id")]
    restored: bool,
}

/// A step of a saga.
#[derive(Debug, Args)]
struct SagaStepArgs {
    /// The saga's id
    id: String,
    /// The step's name [default: the only step to which the command applies]
    #[arg(long, value_name = "NAME")]
    step: Option<String>,
}

impl SagaStepArgs {
    fn details(&self) -> SagaDecisionDetails {
        SagaDecisionDetails { step: self.step.clone(), ..Default::default() }
    }
}

fn parse_json(text: &str) -> Result<Box<RawValue>, Failure> {
    serde_json::from_str(text).map_err(|error| {
        let message = format!("invalid JSON (a string needs quotes): {error}");
        Failure::new(FailureKind::Usage, message)
    })
}

pub fn run(session: &CliSession, args: &SagaArgs) -> Result<Exit> {
    run_app_command(session, execute(session, args))
}

async fn execute(session: &CliSession, args: &SagaArgs) -> Result<Exit> {
    let app = args.app.as_deref();
    let target_app = match args.command {
        SagaCommand::Start { .. } => TargetApp::find(session, app).await?,
        _ => TargetApp::find_including_stopped(session, app).await?,
    };
    let result = dispatch(session, &target_app, args).await;
    target_app.close(session).await?;
    result
}

async fn dispatch(session: &CliSession, target_app: &TargetApp, args: &SagaArgs) -> Result<Exit> {
    let (id, decision, details) = match &args.command {
        SagaCommand::Ls { state, saga, limit } => {
            let state = state.and_then(|state| state.to_possible_value());
            let params = SagaListParams {
                state: state.map(|state| state.get_name().to_owned()),
                saga: saga.clone(),
                limit: Some(*limit),
            };
            return list(session, target_app, &params, args.output).await;
        }
        SagaCommand::Show { id } => {
            let saga = target_app.api().show_saga(id, None).await?;
            return print_saga(session, target_app, &saga, args.output).await;
        }
        SagaCommand::Start { saga, input, key, wait } => {
            let saga = start(target_app, saga, key.as_deref(), input, *wait).await?;
            if let SagaView { id, ended_ms: None, .. } = decode_saga(&saga)? {
                let message = format!(
                    "the saga has not finished; `synod saga show {id} --app {}` shows its status",
                    target_app.app
                );
                session.terminal.info(&message);
            }
            return print_saga(session, target_app, &saga, args.output).await;
        }
        SagaCommand::Approve { step_ref, answer: response } => (
            Some(&step_ref.id),
            SagaDecision::Approve,
            SagaDecisionDetails { response: response.clone(), ..step_ref.details() },
        ),
        SagaCommand::Refuse { step_ref, reason } => (
            Some(&step_ref.id),
            SagaDecision::Refuse,
            SagaDecisionDetails { reason: reason.clone(), ..step_ref.details() },
        ),
        SagaCommand::Retry { target, step, input, renew } => {
            let (step, input) = (step.clone(), input.clone());
            (
                target.id.as_ref(),
                SagaDecision::Retry,
                SagaDecisionDetails { step, input, renew: *renew, ..Default::default() },
            )
        }
        SagaCommand::Skip { step_ref } => {
            (Some(&step_ref.id), SagaDecision::Skip, step_ref.details())
        }
        SagaCommand::Undo { target } => {
            (target.id.as_ref(), SagaDecision::Undo, SagaDecisionDetails::default())
        }
        SagaCommand::GiveUp { target } => {
            (target.id.as_ref(), SagaDecision::GiveUp, SagaDecisionDetails::default())
        }
    };
    let Some(id) = id else {
        return restored::decide(session, target_app, decision, args.output).await;
    };
    let saga = target_app.api().decide_saga(id, decision, &details).await?;
    if !target_app.is_running {
        let message =
            format!("{} is not running; its sagas continue after `synod up`", target_app.app);
        session.terminal.info(&message);
    }
    let effect = if matches!(args.command, SagaCommand::GiveUp { .. }) {
        "is given up"
    } else if decode_saga(&saga)?.restored {
        "was restored from a backup, and still waits for `retry`, `undo` or `give-up`"
    } else {
        "continues"
    };
    match args.output {
        OutputFormat::Json => session.terminal.print(&pretty(&saga))?,
        OutputFormat::Table => {
            if matches!(args.command, SagaCommand::Skip { .. })
                && let Some(step) =
                    details.step.as_deref().or(display::last_skipped(&decode_saga(&saga)?))
            {
                session.terminal.info(&format!("step {step} is skipped"));
            }
            session.terminal.info(&format!(
                "saga {id} {effect}; `synod saga show {id} --app {}` shows it",
                target_app.app
            ));
        }
    }
    Ok(Exit::Success)
}

/// Starts a saga and waits up to `wait` for it to finish, across daemon restarts.
async fn start(
    target_app: &TargetApp,
    saga: &str,
    key: Option<&str>,
    input: &RawValue,
    wait: Duration,
) -> Result<Box<RawValue>> {
    let deadline = Instant::now() + wait;
    // An idempotency key makes it safe to retry a request whose outcome is unknown.
    let key = key.map_or_else(new_key, |key| Ok(key.to_owned()))?;
    let idempotent_target = target_app.with_idempotency_key(&key);
    let mut status: Box<RawValue> = loop {
        match idempotent_target.api().start_saga(saga, input).await {
            Err(error)
                if kind_of(&error) == FailureKind::Unreachable && Instant::now() < deadline =>
            {
                sleep(RETRY_DELAY).await;
            }
            Err(error) if kind_of(&error) == FailureKind::Unreachable => {
                let hint = format!(
                    "the saga may have started; retry with --key {key} to start it at most \
                         once"
                );
                return Err(error.context(hint));
            }
            status => break status?,
        }
    };
    let id = decode_saga(&status)?.id;
    while decode_saga(&status)?.ended_ms.is_none() && Instant::now() < deadline {
        let remaining = deadline.saturating_duration_since(Instant::now()).min(LONG_POLL_TIMEOUT);
        let remaining =
            humantime::format_duration(Duration::from_millis(remaining.as_millis() as u64 + 1));
        let remaining = remaining.to_string().replace(' ', "");
        match target_app.api().show_saga(&id, Some(remaining)).await {
            Err(error) if kind_of(&error) == FailureKind::Unreachable => sleep(RETRY_DELAY).await,
            response => status = response?,
        }
    }
    Ok(status)
}

/// Returns a unique idempotency key that sorts by time.
fn new_key() -> Result<String> {
    let random = synod_sys::random::hex(5).context("failed to generate an idempotency key")?;
    Ok(format!("{:011x}{random}", jiff::Timestamp::now().as_millisecond()))
}

async fn list(
    session: &CliSession,
    target_app: &TargetApp,
    params: &SagaListParams,
    output: OutputFormat,
) -> Result<Exit> {
    let sagas = target_app.api().list_sagas(params).await?.sagas;
    let terminal = &session.terminal;
    if output == OutputFormat::Json {
        terminal.print(&pretty(&to_raw_value(&sagas)?))?;
        return Ok(Exit::Success);
    }
    let sagas = sagas.iter().map(|saga| decode_saga(saga)).collect::<Result<Vec<_>>>()?;
    match sagas.is_empty() {
        true => terminal.info(&format!("{} has no matching sagas", target_app.app)),
        false => terminal.print(&display::table(sagas, terminal))?,
    }
    Ok(Exit::Success)
}

/// Prints a saga, and returns the exit code for its state.
async fn print_saga(
    session: &CliSession,
    target_app: &TargetApp,
    json: &RawValue,
    output: OutputFormat,
) -> Result<Exit> {
    let terminal = &session.terminal;
    let saga = decode_saga(json)?;
    let exit = match &*saga.state {
        "given-up" | "undone" => Exit::Failed,
        "done" => Exit::Success,
        _ => Exit::TimedOut,
    };
    match output {
        OutputFormat::Json => terminal.print(&pretty(json))?,
        OutputFormat::Table => {
            terminal.print(&display::details(&saga, session, &target_app.app).await?)?;
        }
    }
    if saga.state == "stuck" && output == OutputFormat::Table {
        let id = &saga.id;
        let skip = if saga.restored { "" } else { "`skip`, " };
        terminal.info(&format!(
            "resolve it with `synod saga retry {id} --app {}`, or {skip}`undo` or `give-up`",
            target_app.app
        ));
    }
    Ok(exit)
}

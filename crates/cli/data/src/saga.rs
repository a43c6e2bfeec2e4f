//! `synod saga …`: what several services do together, how it stands, and what people decide about it.

mod json;
mod restored;
mod shown;

use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use clap::{Args, Subcommand, ValueEnum};
use serde_json::value::{RawValue, to_raw_value};
use synod_api::{SagaDecision, SagaDecisionDetails, SagaListParams};
use synod_cli_session::{Session, of_apps};
use synod_client::decode_saga;
use synod_operation::{Failure, FailureKind, kind_of};
use synod_sagas::SagaView;
use synod_term::{Exit, Output};
use tokio::time::sleep;

use crate::app_client::Asked;
use json::indented;

/// From one look at a saga that is waited for to the next.
const WAIT_MAX: Duration = Duration::from_secs(10);
/// How long a daemon is left alone that does not answer.
const PAUSE: Duration = Duration::from_millis(200);

/// Start and inspect sagas, and resolve stuck ones.
#[derive(Debug, Args)]
pub struct SagaArgs {
    /// The app [default: the app of the nearest app.toml, or the only app]
    #[arg(long, global = true, value_name = "APP")]
    app: Option<String>,

    /// The output format
    #[arg(long, value_enum, default_value_t, global = true)]
    output: Output,

    #[command(subcommand)]
    verb: SagaVerb,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
enum State {
    Done,
    GivenUp,
    Running,
    Stuck,
    Undone,
}

#[derive(Debug, Subcommand)]
enum SagaVerb {
    /// List sagas: stuck ones first, then running ones, then the most recently finished
    Ls {
        /// List only sagas in this state
        #[arg(long, value_enum)]
        state: Option<State>,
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
        #[arg(long, value_name = "JSON", default_value = "null", value_parser = json_value)]
        input: Box<RawValue>,
        /// An idempotency key; repeating the command with the same key starts no second saga
        #[arg(long, value_name = "KEY")]
        key: Option<String>,
        /// How long to wait for the saga to finish
        #[arg(long, value_name = "DURATION", default_value = "30s", value_parser = humantime::parse_duration)]
        wait: Duration,
    },
    /// Approve a step that waits for approval
    Approve {
        #[command(flatten)]
        which: Which,
        /// The answer that later steps receive, as JSON
        #[arg(long, value_name = "JSON", value_parser = json_value)]
        answer: Option<Box<RawValue>>,
    },
    /// Refuse a step that waits for approval; earlier steps are undone
    Refuse {
        #[command(flatten)]
        which: Which,
        /// The reason for the refusal
        #[arg(long, value_name = "TEXT")]
        reason: Option<String>,
    },
    /// Retry a failed step or undo immediately, or continue after a restore
    Retry {
        #[command(flatten)]
        target: Target,
        /// The step's name [default: the only step to which the command applies]
        #[arg(long, value_name = "NAME", conflicts_with = "restored")]
        step: Option<String>,
        /// Replace the input that steps receive from here on, as JSON
        #[arg(long, value_name = "JSON", value_parser = json_value, conflicts_with = "restored")]
        input: Option<Box<RawValue>>,
        /// Take each step's `call` and `undo` from the current manifest
        #[arg(long, conflicts_with = "restored")]
        renew: bool,
    },
    /// Skip a step or its undo, and continue the saga
    Skip {
        #[command(flatten)]
        which: Which,
    },
    /// Undo all completed steps, if the saga can still be undone
    Undo {
        #[command(flatten)]
        target: Target,
    },
    /// Abandon a saga as it is; no further step is run or undone
    GiveUp {
        #[command(flatten)]
        target: Target,
    },
}

/// One saga, or all restored ones.
#[derive(Debug, Args)]
struct Target {
    /// The saga's id
    #[arg(required_unless_present = "restored")]
    id: Option<String>,
    /// Apply to all sagas of the app that wait for a decision after a restore
    #[arg(long, conflicts_with = "id")]
    restored: bool,
}

/// A step of a saga.
#[derive(Debug, Args)]
struct Which {
    /// The saga's id
    id: String,
    /// The step's name [default: the only step to which the command applies]
    #[arg(long, value_name = "NAME")]
    step: Option<String>,
}

impl Which {
    fn details(&self) -> SagaDecisionDetails {
        SagaDecisionDetails { step: self.step.clone(), ..Default::default() }
    }
}

fn json_value(text: &str) -> Result<Box<RawValue>, Failure> {
    serde_json::from_str(text).map_err(|error| {
        let message = format!("that is no JSON, where a text is in quotes: {error}");
        Failure::new(FailureKind::Usage, message)
    })
}

pub fn run(session: &Session, args: &SagaArgs) -> Result<Exit> {
    of_apps(session, execute(session, args))
}

async fn execute(session: &Session, args: &SagaArgs) -> Result<Exit> {
    let app = args.app.as_deref();
    let asked = match args.verb {
        SagaVerb::Start { .. } => Asked::find(session, app).await?,
        _ => Asked::find_kept(session, app).await?,
    };
    let done = obey(session, &asked, args).await;
    asked.leave(session).await?;
    done
}

async fn obey(session: &Session, asked: &Asked, args: &SagaArgs) -> Result<Exit> {
    let (id, verb, details) = match &args.verb {
        SagaVerb::Ls { state, saga, limit } => {
            let state = state.and_then(|state| state.to_possible_value());
            let params = SagaListParams {
                state: state.map(|state| state.get_name().to_owned()),
                saga: saga.clone(),
                limit: Some(*limit),
            };
            return list(session, asked, &params, args.output).await;
        }
        SagaVerb::Show { id } => {
            let saga = asked.api().show_saga(id, None).await?;
            return print(session, asked, &saga, args.output).await;
        }
        SagaVerb::Start { saga, input, key, wait } => {
            let saga = start(asked, saga, key.as_deref(), input, *wait).await?;
            if let SagaView { id, ended_ms: None, .. } = decode_saga(&saga)? {
                let message = format!("it goes on; `synod saga show {id}` shows how it stands");
                session.terminal.say(&message);
            }
            return print(session, asked, &saga, args.output).await;
        }
        SagaVerb::Approve { which, answer } => (
            Some(&which.id),
            SagaDecision::Approve,
            SagaDecisionDetails { response: answer.clone(), ..which.details() },
        ),
        SagaVerb::Refuse { which, reason } => (
            Some(&which.id),
            SagaDecision::Refuse,
            SagaDecisionDetails { reason: reason.clone(), ..which.details() },
        ),
        SagaVerb::Retry { target, step, input, renew } => {
            let (step, input) = (step.clone(), input.clone());
            (
                target.id.as_ref(),
                SagaDecision::Retry,
                SagaDecisionDetails { step, input, renew: *renew, ..Default::default() },
            )
        }
        SagaVerb::Skip { which } => (Some(&which.id), SagaDecision::Skip, which.details()),
        SagaVerb::Undo { target } => {
            (target.id.as_ref(), SagaDecision::Undo, SagaDecisionDetails::default())
        }
        SagaVerb::GiveUp { target } => {
            (target.id.as_ref(), SagaDecision::GiveUp, SagaDecisionDetails::default())
        }
    };
    let Some(id) = id else { return restored::decide(session, asked, verb, args.output).await };
    let saga = asked.api().decide_saga(id, verb, &details).await?;
    if !asked.is_there {
        let message = format!("{} does not run; its sagas go on when it does", asked.app);
        session.terminal.say(&message);
    }
    let what = if matches!(args.verb, SagaVerb::GiveUp { .. }) {
        "ends as it is"
    } else if decode_saga(&saga)?.restored {
        "was restored from a backup, and still waits for `retry`, `undo` or `give-up`"
    } else {
        "goes on by that"
    };
    match args.output {
        Output::Json => session.terminal.data(&indented(&saga))?,
        Output::Table => {
            if matches!(args.verb, SagaVerb::Skip { .. })
                && let Some(step) =
                    details.step.as_deref().or(shown::last_skipped(&decode_saga(&saga)?))
            {
                session.terminal.say(&format!("step {step} is skipped"));
            }
            session.terminal.say(&format!("saga {id} {what}; `synod saga show {id}` shows it"));
        }
    }
    Ok(Exit::Done)
}

/// Begins a saga, and waits for its end. A daemon that is replaced meanwhile is waited for.
async fn start(
    asked: &Asked,
    saga: &str,
    key: Option<&str>,
    input: &RawValue,
    wait: Duration,
) -> Result<Box<RawValue>> {
    let until = Instant::now() + wait;
    // With a key the request can be sent again when nobody knows what became of it.
    let key = key.map_or_else(new_key, |key| Ok(key.to_owned()))?;
    let keyed = asked.keyed(&key);
    let mut begun: Box<RawValue> = loop {
        match keyed.api().start_saga(saga, input).await {
            Err(error) if kind_of(&error) == FailureKind::Unreachable && Instant::now() < until => {
                sleep(PAUSE).await;
            }
            Err(error) if kind_of(&error) == FailureKind::Unreachable => {
                let hint =
                    format!("whether it began is not known; with --key {key} it does only once");
                return Err(error.context(hint));
            }
            begun => break begun?,
        }
    };
    let id = decode_saga(&begun)?.id;
    while decode_saga(&begun)?.ended_ms.is_none() && Instant::now() < until {
        let left = until.saturating_duration_since(Instant::now()).min(WAIT_MAX);
        let left = humantime::format_duration(Duration::from_millis(left.as_millis() as u64 + 1));
        let left = left.to_string().replace(' ', "");
        match asked.api().show_saga(&id, Some(left)).await {
            Err(error) if kind_of(&error) == FailureKind::Unreachable => sleep(PAUSE).await,
            shown => begun = shown?,
        }
    }
    Ok(begun)
}

/// A key that no other command has. Later ones come later.
fn new_key() -> Result<String> {
    let random = synod_sys::random::hex(5).context("no randomness for a key")?;
    Ok(format!("{:011x}{random}", jiff::Timestamp::now().as_millisecond()))
}

async fn list(
    session: &Session,
    asked: &Asked,
    params: &SagaListParams,
    output: Output,
) -> Result<Exit> {
    let sagas = asked.api().list_sagas(params).await?.sagas;
    let terminal = &session.terminal;
    if output == Output::Json {
        terminal.data(&indented(&to_raw_value(&sagas)?))?;
        return Ok(Exit::Done);
    }
    let sagas = sagas.iter().map(|saga| decode_saga(saga)).collect::<Result<Vec<_>>>()?;
    match sagas.is_empty() {
        true => terminal.say(&format!("{} has no such sagas", asked.app)),
        false => terminal.data(&shown::table(sagas, terminal))?,
    }
    Ok(Exit::Done)
}

/// Prints a saga. Who waits for the end of one learns from the exit code whether it was done.
async fn print(session: &Session, asked: &Asked, json: &RawValue, output: Output) -> Result<Exit> {
    let terminal = &session.terminal;
    let saga = decode_saga(json)?;
    let exit = match &*saga.state {
        "given-up" | "undone" => Exit::Failed,
        "done" => Exit::Done,
        _ => Exit::TimedOut,
    };
    match output {
        Output::Json => terminal.data(&indented(json))?,
        Output::Table => terminal.data(&shown::details(&saga, session, &asked.app).await?)?,
    }
    if saga.state == "stuck" && output == Output::Table {
        let id = &saga.id;
        let skip = if saga.restored { "" } else { "`skip`, " };
        terminal.say(&format!("decide by `synod saga retry {id}`, or {skip}`undo` or `give-up`"));
    }
    Ok(exit)
}

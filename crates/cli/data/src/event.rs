//! `synod event`: publishes, lists and replays events.

mod display;
mod filter;
mod publish;

use anyhow::Result;
use clap::{Args, Subcommand};
use serde_json::json;
use synod_api::{CancelTimerParams, PositionRepr, SubscriptionMove};
use synod_cli_session::{CliSession, pending, run_app_command};
use synod_operation::{Failure, FailureKind, Interrupts};
use synod_term::{Exit, OutputFormat, confirm};

use crate::subscription::describe_move;
use crate::target_app::TargetApp;
pub(crate) use display::EventView;
use filter::EventFilterArgs;
use publish::{PublishArgs, PublishOutcome};

/// Publish, list and replay events.
#[derive(Debug, Args)]
pub struct EventArgs {
    /// The app [default: the app of the nearest app.toml, or the only app]
    #[arg(long, global = true, value_name = "APP")]
    app: Option<String>,

    /// The output format
    #[arg(long, value_enum, default_value_t, global = true)]
    output: OutputFormat,

    #[command(subcommand)]
    command: EventCommand,
}

#[derive(Debug, Subcommand)]
enum EventCommand {
    /// Publish an event
    Publish(PublishArgs),
    /// List events, oldest first
    Ls {
        #[command(flatten)]
        filter: EventFilterArgs,
        /// List the events after this position [default: the newest events]
        #[arg(long, value_name = "POSITION")]
        after: Option<u64>,
        /// List the events that are scheduled for later, soonest first
        #[arg(long, conflicts_with = "after")]
        later: bool,
        /// The maximum number of events to list
        #[arg(long, short = 'n', value_name = "COUNT", default_value_t = 20)]
        limit: usize,
    },
    /// Cancel an event that is scheduled for later
    Cancel {
        /// The event's id
        id: String,
        /// The event's source; needed if several sources use the same id
        #[arg(long, value_name = "URI")]
        source: Option<String>,
    },
    /// Print events as they are published
    Follow {
        #[command(flatten)]
        filter: EventFilterArgs,
        /// Start after this position [default: new events only]
        #[arg(long, value_name = "POSITION")]
        after: Option<u64>,
    },
    /// Permanently delete all events and keys of an app; the app must be down
    Clear {
        /// Skip the confirmation prompt
        #[arg(long, short)]
        yes: bool,
    },
    /// Move a subscription back to redeliver events, or forward to skip events
    Replay {
        /// The subscription's name
        subscription: String,
        /// The first event to deliver: start, now, a position, or a time such as
        /// 2026-12-24T18:00:00Z
        #[arg(long, value_name = "start|now|POSITION|TIME", value_parser = parse_replay_start)]
        from: SubscriptionMove,
    },
}

pub fn run(session: &CliSession, args: &EventArgs) -> Result<Exit> {
    run_app_command(session, execute(session, args))
}

async fn execute(session: &CliSession, args: &EventArgs) -> Result<Exit> {
    let app = args.app.as_deref();
    let target = match args.command {
        EventCommand::Replay { .. } => TargetApp::find(session, app).await?,
        _ => TargetApp::find_including_stopped(session, app).await?,
    };
    // `follow` never finishes by itself. Catch Ctrl-C, so that the cleanup below runs.
    let mut interrupts = Interrupts::new()?;
    let result = tokio::select! {
        biased;
        () = interrupts.next() => Ok(Exit::Interrupted),
        result = dispatch(session, &target, args) => result,
    };
    target.close(session).await?;
    result
}

async fn dispatch(session: &CliSession, target: &TargetApp, args: &EventArgs) -> Result<Exit> {
    let terminal = &session.terminal;
    match &args.command {
        EventCommand::Publish(event) => {
            let PublishOutcome { response, message } = event.publish(target).await?;
            match args.output {
                OutputFormat::Json => terminal.print(&response.to_string())?,
                OutputFormat::Table => terminal.info(&message),
            }
        }
        EventCommand::Cancel { id, source } => {
            cancel(target, id, source.as_deref()).await?;
            terminal.info(&format!("cancelled event {id}"));
        }
        EventCommand::Clear { yes } => {
            let app = &target.app;
            // Skip the warning for a running app, because the daemon refuses to clear it.
            if !target.is_running
                && let Some(warning) = pending::format_warning(
                    app,
                    "clearing deletes",
                    target.api().show_pending_work().await,
                )
            {
                terminal.error(&warning);
            }
            if !yes
                && !confirm(&format!("Permanently remove all events and keys of {app}?")).await?
            {
                return Err(Failure::new(FailureKind::Failed, "nothing was removed").into());
            }
            target.api().clear_events().await?;
            terminal.info(&format!(
                "{app} starts again at position 1: also clear the databases of services that \
                 store positions"
            ));
        }
        EventCommand::Ls { filter, after, later, limit } => {
            if !target.is_running {
                terminal.info(&format!("{} is not running; showing its stored events", target.app));
            }
            let events = match after {
                _ if *later => filter.list_scheduled(target, *limit).await?,
                Some(after) => filter.list_after(target, *after, *limit).await?,
                None => filter.list_newest(target, *limit).await?,
            };
            match args.output {
                OutputFormat::Json => terminal.print(&serde_json::to_string_pretty(&events)?)?,
                OutputFormat::Table if events.is_empty() && *later => {
                    terminal.info("no events are scheduled");
                }
                OutputFormat::Table if events.is_empty() => terminal.info("no events found"),
                OutputFormat::Table if *later => {
                    terminal.print(&display::scheduled_table(&events, terminal))?;
                }
                OutputFormat::Table => terminal.print(&display::table(&events, terminal))?,
            }
        }
        EventCommand::Follow { filter, after } => {
            let stdout_closed = terminal.stdout_closed();
            let follow = filter.follow(target, *after, |event| {
                let line = match args.output {
                    OutputFormat::Json => serde_json::to_string(event)?,
                    OutputFormat::Table => event.format_line(&terminal.for_stdout()),
                };
                Ok(terminal.print(&line)?)
            });
            tokio::select! {
                () = stdout_closed => {}
                failed = follow => failed?,
            }
        }
        EventCommand::Replay { subscription, from } => {
            let result = target.api().move_subscription(subscription, from).await?;
            match args.output {
                OutputFormat::Json => terminal.print(&json!(result).to_string())?,
                OutputFormat::Table => terminal.info(&describe_move(subscription, result)),
            }
        }
    }
    Ok(Exit::Success)
}

/// Cancels a scheduled event. `source` may be omitted if the id is unique.
async fn cancel(target: &TargetApp, id: &str, source: Option<&str>) -> Result<()> {
    let source = match source {
        Some(source) => source.to_owned(),
        None => {
            let scheduled = EventFilterArgs::default().list_scheduled(target, usize::MAX).await?;
            let mut sources: Vec<String> =
                scheduled.iter().filter(|event| event.id() == id).map(EventView::source).collect();
            sources.sort_unstable();
            sources.dedup();
            match &mut sources[..] {
                [] => {
                    let message = format!(
                        "event {id} is not scheduled; `synod event ls --later` lists scheduled \
                         events"
                    );
                    return Err(Failure::new(FailureKind::NotFound, message).into());
                }
                [only] => std::mem::take(only),
                _ => {
                    let message = format!("name one with --source: {}", sources.join(", "));
                    return Err(Failure::new(FailureKind::Usage, message).into());
                }
            }
        }
    };
    target.api().cancel_timer(&CancelTimerParams { source, id: id.to_owned() }).await
}

/// Parses `--from`. The API takes the position before the first event to deliver.
fn parse_replay_start(text: &str) -> Result<SubscriptionMove, Failure> {
    let after = |position| SubscriptionMove { position: Some(position), time: None };
    match text {
        "start" => return Ok(after(PositionRepr::Text("start".into()))),
        "end" | "now" => return Ok(after(PositionRepr::Text("end".into()))),
        _ => {}
    }
    if let Ok(first) = text.parse::<u64>() {
        return Ok(after(PositionRepr::Number(first.saturating_sub(1))));
    }
    if text.parse::<jiff::Timestamp>().is_ok() {
        return Ok(SubscriptionMove { position: None, time: Some(text.to_owned()) });
    }
    let message = "expected start, now, a position or a time such as 2026-12-24T18:00:00Z";
    Err(Failure::new(FailureKind::Usage, message))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_replay_start() {
        let check = |text, expected: serde_json::Value| {
            assert_eq!(json!(parse_replay_start(text).unwrap()), expected);
        };
        check("start", json!({ "position": "start" }));
        check("40", json!({ "position": 39 }));
        check("now", json!({ "position": "end" }));
        check("2026-12-24T18:00:00+01:00", json!({ "time": "2026-12-24T18:00:00+01:00" }));
        for invalid in ["", "yesterday", "-1", "2026-12-24"] {
            assert!(parse_replay_start(invalid).is_err(), "{invalid}");
        }
    }
}

//! `synod trace`: lists and shows traces.

pub(crate) mod line_filter;
pub(crate) mod records;
mod references;
mod scope;
pub mod waterfall;

use std::collections::{HashSet, VecDeque};
use std::time::Duration;

use anyhow::Result;
use clap::{Args, Subcommand, ValueEnum};
use serde::Deserialize;
use synod_api::{TelemetryResult, TraceParams};
use synod_cli_session::{CliSession, run_app_command};
use synod_client::AdminClient;
use synod_daemon::launch;
use synod_operation::Interrupts;
use synod_sys::clock::unix_time;
use synod_telemetry::{TraceId, TracePage, TraceSummary};
use synod_term::{Exit, OutputFormat, Table, TableCell, Terminal, Tone, format_time_us};

use scope::TraceScope;

const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// `--follow` prints a trace once its root span has arrived. Without a root span, it prints the
/// trace this long after its end.
const ROOT_SPAN_TIMEOUT: Duration = Duration::from_secs(6);

/// Each poll searches the traces that started within this window.
const FOLLOW_WINDOW: Duration = Duration::from_secs(120);

const TRACES_PER_POLL: usize = 500;
const SEEN_TRACES_MAX: usize = 20_000;

/// Find slow and failed requests, and show their traces.
#[derive(Debug, Args)]
pub struct TraceArgs {
    /// The output format
    #[arg(long, value_enum, default_value_t, global = true)]
    output: OutputFormat,

    #[command(subcommand)]
    command: TraceCommand,
}

#[derive(Debug, Subcommand)]
enum TraceCommand {
    /// List the traces in which one span matches all filters, newest first
    Ls(TraceListArgs),
    /// Show a trace's spans and their timing, with errors, events and log lines
    Show {
        /// The trace id, as printed by `synod trace ls` and in logs
        #[arg(value_name = "ID")]
        id: TraceId,
    },
}

#[derive(Debug, Args)]
struct TraceListArgs {
    /// The app [default: the app of the nearest app.toml, or all apps]
    #[arg(long, value_name = "APP")]
    app: Option<String>,
    /// Match spans of this service, as SERVICE or APP/SERVICE
    #[arg(long, value_name = "SERVICE")]
    service: Option<String>,
    /// Match spans with this name, such as "GET /orders"
    #[arg(long, value_name = "NAME")]
    operation: Option<String>,
    /// Match spans with this status
    #[arg(long, value_enum)]
    status: Option<SpanStatusArg>,
    /// Match spans that took at least this long, such as 500ms
    #[arg(long, value_name = "DURATION", value_parser = humantime::parse_duration)]
    min: Option<Duration>,
    /// Match spans that took at most this long
    #[arg(long, value_name = "DURATION", value_parser = humantime::parse_duration)]
    max: Option<Duration>,
    /// Match an attribute of the span or its service, such as http.response.status_code=503
    #[arg(long, value_name = "NAME=VALUE")]
    attribute: Option<String>,
    /// Match spans that contain this text anywhere (case-sensitive)
    #[arg(long, value_name = "TEXT")]
    text: Option<String>,
    /// Match spans that started within this period, such as 10m
    #[arg(long, value_name = "DURATION", value_parser = humantime::parse_duration)]
    since: Option<Duration>,
    /// The maximum number of traces to list, up to 500
    #[arg(long, short = 'n', value_name = "COUNT", default_value_t = 20)]
    limit: usize,
    /// Print new traces as they arrive, until Ctrl-C
    #[arg(long, short, conflicts_with_all = ["since", "limit"])]
    follow: bool,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
enum SpanStatusArg {
    Error,
    Ok,
}

pub fn run(session: &CliSession, args: &TraceArgs) -> Result<Exit> {
    run_app_command(session, execute(session, args))
}

async fn execute(session: &CliSession, args: &TraceArgs) -> Result<Exit> {
    let CliSession { data_dir, terminal } = session;
    let client = launch::find(data_dir, terminal).await?;
    match &args.command {
        TraceCommand::Ls(ls_args) if ls_args.follow => {
            follow(&client, terminal, ls_args, args.output).await
        }
        TraceCommand::Ls(ls_args) => list(&client, terminal, ls_args, args.output).await,
        TraceCommand::Show { id } => {
            let trace = client.show_trace_json(&id.to_string()).await?;
            for (_, message) in trace["missing_nodes"].as_object().into_iter().flatten() {
                session.warn_missing_node(message.as_str().unwrap_or_default());
            }
            match args.output {
                OutputFormat::Json => terminal.print(&serde_json::to_string_pretty(&trace)?)?,
                OutputFormat::Table => {
                    terminal.print(&waterfall::render_json(trace, terminal)?)?;
                    terminal.info("`--output json` shows all attributes and full stack traces");
                }
            }
            Ok(Exit::Success)
        }
    }
}

async fn list(
    client: &AdminClient,
    terminal: &Terminal,
    ls_args: &TraceListArgs,
    output: OutputFormat,
) -> Result<Exit> {
    let since = ls_args.since.map(unix_us_ago);
    let scope = ls_args.scope()?;
    let response = client.list_traces_json(&ls_args.params(&scope, since, ls_args.limit)).await?;
    if response["traces"].as_array().is_some_and(Vec::is_empty) {
        scope.ensure_known(client).await?;
    }
    if output == OutputFormat::Json {
        terminal.print(&serde_json::to_string_pretty(&response)?)?;
        return Ok(Exit::Success);
    }
    let TelemetryResult { data: page, retained: retention } =
        TelemetryResult::<TracePage>::deserialize(response)?;
    if page.traces.is_empty() {
        let message = match retention.oldest_us {
            Some(oldest_us) => {
                format!(
                    "no matching traces; the oldest stored trace is from {}",
                    format_time_us(oldest_us)
                )
            }
            None => "no matching traces".to_owned(),
        };
        terminal.info(&message);
    } else {
        let stdout = terminal.for_stdout();
        let lines = table(&page.traces).render(&stdout, stdout.stdout_width());
        terminal.print(&lines.join("\n"))?;
    }
    if let Some(since_us) = page.searched_since_us {
        terminal.info(&format!(
            "the search timed out: traces before {} were not searched",
            format_time_us(since_us)
        ));
    }
    if retention.dropped > 0 {
        terminal.info(&format!(
            "{} spans, logs or metrics were dropped for lack of space",
            retention.dropped
        ));
    }
    Ok(Exit::Success)
}

/// Prints new traces until Ctrl-C, or until stdout is closed.
async fn follow(
    client: &AdminClient,
    terminal: &Terminal,
    ls_args: &TraceListArgs,
    output: OutputFormat,
) -> Result<Exit> {
    let mut interrupts = Interrupts::new()?;
    let stdout_closed = terminal.stdout_closed();
    tokio::pin!(stdout_closed);
    let started_us = unix_us_ago(Duration::ZERO);
    let scope = ls_args.scope()?;
    // Only warn, since the app or service may start later.
    if let Err(error) = scope.ensure_known(client).await {
        terminal.info(&error.to_string());
    }
    let mut seen = SeenTraces::default();
    loop {
        let params = ls_args.params(
            &scope,
            Some(started_us.max(unix_us_ago(FOLLOW_WINDOW))),
            TRACES_PER_POLL,
        );
        let mut page = client.list_traces(&params).await?;
        page.traces.reverse();
        for trace in page.traces {
            let is_late =
                trace.start_us.saturating_add(trace.duration_us) < unix_us_ago(ROOT_SPAN_TIMEOUT);
            if (trace.has_root || is_late) && seen.insert(trace.trace_id) {
                terminal.print(&match output {
                    OutputFormat::Json => serde_json::to_string(&trace)?,
                    OutputFormat::Table => format_line(&trace, &terminal.for_stdout()),
                })?;
            }
        }
        tokio::select! {
            biased;
            () = interrupts.next() => return Ok(Exit::Interrupted),
            () = &mut stdout_closed => return Ok(Exit::Success),
            () = tokio::time::sleep(POLL_INTERVAL) => {}
        }
    }
}

/// A bounded set of the most recently printed traces.
#[derive(Default)]
struct SeenTraces {
    order: VecDeque<TraceId>,
    ids: HashSet<TraceId>,
}

impl SeenTraces {
    /// Records `trace`, and returns whether it is new.
    fn insert(&mut self, trace: TraceId) -> bool {
        if !self.ids.insert(trace) {
            return false;
        }
        self.order.push_back(trace);
        if self.order.len() > SEEN_TRACES_MAX
            && let Some(oldest) = self.order.pop_front()
        {
            self.ids.remove(&oldest);
        }
        true
    }
}

impl TraceListArgs {
    fn scope(&self) -> Result<TraceScope> {
        TraceScope::new(self.app.as_deref(), self.service.as_deref())
    }

    fn params(&self, scope: &TraceScope, since_us: Option<u64>, limit: usize) -> TraceParams {
        let status = self.status.map(|status| match status {
            SpanStatusArg::Error => "error".to_owned(),
            SpanStatusArg::Ok => "ok".to_owned(),
        });
        let micros = |duration: Duration| u64::try_from(duration.as_micros()).unwrap_or(u64::MAX);
        TraceParams {
            operation: self.operation.clone(),
            status,
            min_us: self.min.map(micros),
            max_us: self.max.map(micros),
            attribute: self.attribute.clone(),
            text: self.text.clone(),
            since_us,
            ..scope.params(limit)
        }
    }
}

fn table(traces: &[TraceSummary]) -> Table<7> {
    let mut table =
        Table::new(["TRACE", "STARTED", "TOOK", "SPANS", "ERRORS", "SERVICE", "OPERATION"]);
    for trace in traces {
        let errors = match trace.errors {
            0 => "".into(),
            errors => TableCell::styled(errors.to_string(), Tone::Error),
        };
        table.add_row([
            TableCell::untruncated(trace.trace_id.to_string()),
            format_time_us(trace.start_us).into(),
            format_duration_us(trace.duration_us).into(),
            trace.spans.to_string().into(),
            errors,
            (&*trace.service).into(),
            (&*trace.operation).into(),
        ]);
    }
    table
}

/// Formats a trace as one line, for `--follow`.
fn format_line(trace: &TraceSummary, terminal: &Terminal) -> String {
    use synod_term::printable;
    let error_suffix = match trace.errors {
        0 => String::new(),
        1 => terminal.paint(Tone::Error, " 1 error"),
        errors => terminal.paint(Tone::Error, &format!(" {errors} errors")),
    };
    let TraceSummary { trace_id, service, operation, .. } = trace;
    let time = terminal.paint(Tone::Dim, &format_time_us(trace.start_us));
    let label = printable(&format!("{service} {operation}"), false);
    format!("{time} {trace_id} {:>7} {label}{error_suffix}", format_duration_us(trace.duration_us))
}

/// Formats a duration with about three digits.
fn format_duration_us(us: u64) -> String {
    match us {
        0..1_000 => format!("{us}µs"),
        1_000..10_000 => format!("{:.1}ms", us as f64 / 1e3),
        10_000..1_000_000 => format!("{}ms", us / 1_000),
        1_000_000..100_000_000 => format!("{:.1}s", us as f64 / 1e6),
        _ => format!("{}s", us / 1_000_000),
    }
}

fn unix_us_ago(ago: Duration) -> u64 {
    let now = unix_time();
    u64::try_from(now.saturating_sub(ago).as_micros()).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn formats_durations_compactly() {
        let all = [7, 1_234, 56_789, 1_234_567, 123_456_789].map(format_duration_us);
        assert_eq!(all, ["7µs", "1.2ms", "56ms", "1.2s", "123s"]);
    }
}

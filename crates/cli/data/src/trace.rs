//! `synod trace …`: requests on their way through the services.

pub(crate) mod named_lines;
pub(crate) mod records;
pub mod waterfall;
mod whose;

use std::collections::{HashSet, VecDeque};
use std::time::Duration;

use anyhow::Result;
use clap::{Args, Subcommand, ValueEnum};
use serde::Deserialize;
use synod_api::{TelemetryResult, TraceParams};
use synod_cli_session::{Session, of_apps};
use synod_client::AdminClient;
use synod_daemon::launch;
use synod_operation::Interrupts;
use synod_sys::clock::unix_time;
use synod_telemetry::{TraceId, TracePage, TraceSummary};
use synod_term::{Cell, Exit, Output, Table, Terminal, Tone, moment_us};

use whose::Whose;

/// From one look for new traces to the next.
const LOOK_EVERY: Duration = Duration::from_secs(1);

/// A trace is shown when its root is there, which its service may send late, or so long after its end.
const ROOT_WITHIN: Duration = Duration::from_secs(6);

/// New traces are looked for among those that began so recently.
const FOLLOWED: Duration = Duration::from_secs(120);

/// So many are found at each look, and so many that were shown are remembered.
const FOLLOWED_MAX: usize = 500;
const SHOWN_MAX: usize = 20_000;

/// Find slow and failed requests, and show their traces.
#[derive(Debug, Args)]
pub struct TraceArgs {
    /// The output format
    #[arg(long, value_enum, default_value_t, global = true)]
    output: Output,

    #[command(subcommand)]
    verb: TraceVerb,
}

#[derive(Debug, Subcommand)]
enum TraceVerb {
    /// List the traces in which one span matches all filters, newest first
    Ls(LsArgs),
    /// Show a trace's spans and their timing, with errors, events and log lines
    Show {
        /// The trace id, as printed by `synod trace ls` and in logs
        #[arg(value_name = "ID")]
        id: TraceId,
    },
}

#[derive(Debug, Args)]
struct LsArgs {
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
    status: Option<Status>,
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
enum Status {
    Error,
    Ok,
}

pub fn run(session: &Session, args: &TraceArgs) -> Result<Exit> {
    of_apps(session, execute(session, args))
}

async fn execute(session: &Session, args: &TraceArgs) -> Result<Exit> {
    let Session { data_dir, terminal } = session;
    let client = launch::find(data_dir, terminal).await?;
    match &args.verb {
        TraceVerb::Ls(asked) if asked.follow => follow(&client, terminal, asked, args.output).await,
        TraceVerb::Ls(asked) => list(&client, terminal, asked, args.output).await,
        TraceVerb::Show { id } => {
            let trace = client.show_trace_json(&id.to_string()).await?;
            match args.output {
                Output::Json => terminal.data(&serde_json::to_string_pretty(&trace)?)?,
                Output::Table => {
                    terminal.data(&waterfall::of(trace, terminal)?)?;
                    terminal.say("`--output json` has all attributes, and stacks in full");
                }
            }
            Ok(Exit::Done)
        }
    }
}

async fn list(
    client: &AdminClient,
    terminal: &Terminal,
    asked: &LsArgs,
    output: Output,
) -> Result<Exit> {
    let since = asked.since.map(ago_us);
    let whose = asked.whose()?;
    let answer = client.list_traces_json(&asked.params(&whose, since, asked.limit)).await?;
    if answer["traces"].as_array().is_some_and(Vec::is_empty) {
        whose.expect_known(client).await?;
    }
    if output == Output::Json {
        terminal.data(&serde_json::to_string_pretty(&answer)?)?;
        return Ok(Exit::Done);
    }
    let TelemetryResult { data: page, retained: kept } =
        TelemetryResult::<TracePage>::deserialize(answer)?;
    if page.traces.is_empty() {
        let message = match kept.oldest_us {
            Some(oldest_us) => {
                format!("no trace is like that; the oldest is kept since {}", moment_us(oldest_us))
            }
            None => "no trace is like that".to_owned(),
        };
        terminal.say(&message);
    } else {
        let painted = terminal.for_data();
        let lines = table(&page.traces).lines(&painted, painted.data_width());
        terminal.data(&lines.join("\n"))?;
    }
    if let Some(since_us) = page.searched_since_us {
        terminal.say(&format!("time was up: nothing before {} was looked at", moment_us(since_us)));
    }
    if kept.dropped > 0 {
        terminal
            .say(&format!("{} spans, logs or metrics were dropped for want of room", kept.dropped));
    }
    Ok(Exit::Done)
}

/// Shows new traces until nobody wants them any more.
async fn follow(
    client: &AdminClient,
    terminal: &Terminal,
    asked: &LsArgs,
    output: Output,
) -> Result<Exit> {
    let mut interrupts = Interrupts::new()?;
    let unread = terminal.data_is_unread();
    tokio::pin!(unread);
    let began_us = ago_us(Duration::ZERO);
    let whose = asked.whose()?;
    // It may be started later.
    if let Err(unknown) = whose.expect_known(client).await {
        terminal.say(&unknown.to_string());
    }
    let mut shown = Shown::default();
    loop {
        let params = asked.params(&whose, Some(began_us.max(ago_us(FOLLOWED))), FOLLOWED_MAX);
        let mut page = client.list_traces(&params).await?;
        page.traces.reverse();
        for trace in page.traces {
            let is_late = trace.start_us.saturating_add(trace.duration_us) < ago_us(ROOT_WITHIN);
            if (trace.has_root || is_late) && shown.is_new(trace.trace_id) {
                terminal.data(&match output {
                    Output::Json => serde_json::to_string(&trace)?,
                    Output::Table => line(&trace, &terminal.for_data()),
                })?;
            }
        }
        tokio::select! {
            biased;
            () = interrupts.next() => return Ok(Exit::Interrupted),
            () = &mut unread => return Ok(Exit::Done),
            () = tokio::time::sleep(LOOK_EVERY) => {}
        }
    }
}

/// The traces that were shown last.
#[derive(Default)]
struct Shown {
    order: VecDeque<TraceId>,
    known: HashSet<TraceId>,
}

impl Shown {
    fn is_new(&mut self, trace: TraceId) -> bool {
        if !self.known.insert(trace) {
            return false;
        }
        self.order.push_back(trace);
        if self.order.len() > SHOWN_MAX
            && let Some(oldest) = self.order.pop_front()
        {
            self.known.remove(&oldest);
        }
        true
    }
}

impl LsArgs {
    fn whose(&self) -> Result<Whose> {
        Whose::new(self.app.as_deref(), self.service.as_deref())
    }

    fn params(&self, whose: &Whose, since_us: Option<u64>, limit: usize) -> TraceParams {
        let status = self.status.map(|status| match status {
            Status::Error => "error".to_owned(),
            Status::Ok => "ok".to_owned(),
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
            ..whose.params(limit)
        }
    }
}

fn table(traces: &[TraceSummary]) -> Table<7> {
    let mut table =
        Table::new(["TRACE", "BEGAN", "TOOK", "SPANS", "ERRORS", "SERVICE", "OPERATION"]);
    for trace in traces {
        let errors = match trace.errors {
            0 => "".into(),
            errors => Cell::toned(errors.to_string(), Tone::Bad),
        };
        table.row([
            Cell::whole(trace.trace_id.to_string()),
            moment_us(trace.start_us).into(),
            took(trace.duration_us).into(),
            trace.spans.to_string().into(),
            errors,
            (&*trace.service).into(),
            (&*trace.operation).into(),
        ]);
    }
    table
}

/// The same in one line, for those that come one by one.
fn line(trace: &TraceSummary, terminal: &Terminal) -> String {
    use synod_term::printable;
    let failed = match trace.errors {
        0 => String::new(),
        1 => terminal.paint(Tone::Bad, " 1 error"),
        errors => terminal.paint(Tone::Bad, &format!(" {errors} errors")),
    };
    let TraceSummary { trace_id, service, operation, .. } = trace;
    let when = terminal.paint(Tone::Faint, &moment_us(trace.start_us));
    let what = printable(&format!("{service} {operation}"), false);
    format!("{when} {trace_id} {:>7} {what}{failed}", took(trace.duration_us))
}

/// A duration with three digits or so.
fn took(us: u64) -> String {
    match us {
        0..1_000 => format!("{us}µs"),
        1_000..10_000 => format!("{:.1}ms", us as f64 / 1e3),
        10_000..1_000_000 => format!("{}ms", us / 1_000),
        1_000_000..100_000_000 => format!("{:.1}s", us as f64 / 1e6),
        _ => format!("{}s", us / 1_000_000),
    }
}

fn ago_us(ago: Duration) -> u64 {
    let now = unix_time();
    u64::try_from(now.saturating_sub(ago).as_micros()).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn durations_have_three_digits_or_so() {
        let all = [7, 1_234, 56_789, 1_234_567, 123_456_789].map(took);
        assert_eq!(all, ["7µs", "1.2ms", "56ms", "1.2s", "123s"]);
    }
}

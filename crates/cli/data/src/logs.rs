//! `synod logs`.

mod tail;

use std::collections::{BTreeSet, VecDeque};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use anyhow::{Context, Result};
use clap::Args;
use synod_agent::offline;
use synod_cli_session::manifest_file::{self, LocalManifest};
use synod_cli_session::{CliSession, log_lines, resolve, run_app_command};
use synod_client::AdminClient;
use synod_daemon::launch::{self, SHORT_DAEMON_TIMEOUT};
use synod_logs::{LogFilter, LogLevel, LogLine, LogQuery, LogReader, LoggedServices, trace_id};
use synod_operation::{Failure, FailureKind, Interrupts, kind_of};
use synod_telemetry::Log;
use synod_term::{Exit, OutputFormat, Terminal};

use crate::trace::line_filter::TraceLineFilter;
use crate::trace::records::{self, LogRecordPoller};
use tail::LogTail;

const READ_ERROR: &str = "failed to read the logs";

/// The reader counts as caught up after this long without a line.
const CATCH_UP_TIMEOUT: Duration = Duration::from_millis(300);

/// Show the logs of services.
///
/// Lines of all instances are merged by time, together with OpenTelemetry log records that were not
/// also printed. Each line shows the local time, the service and slot, and the text. An unfinished
/// line appears after one second, and its remainder follows with a leading "…". Logs are kept
/// across restarts and while the app is down.
#[derive(Debug, Args)]
pub struct LogsArgs {
    /// The services to show [default: all services of the app]
    #[arg(value_name = "SERVICE")]
    services: Vec<String>,

    /// The app [default: the app of the nearest app.toml, or the only app]
    #[arg(long, value_name = "APP")]
    app: Option<String>,

    /// Keep printing new lines as they arrive
    #[arg(long, short)]
    follow: bool,

    /// Show only this many of the last lines
    #[arg(long, short = 'n', value_name = "LINES")]
    tail: Option<usize>,

    /// Show only lines newer than this, such as 10m
    #[arg(long, value_name = "DURATION", value_parser = humantime::parse_duration)]
    since: Option<Duration>,

    /// Show only lines of this level or above: trace, debug, info, warn or error. Lines without a
    /// level are omitted
    #[arg(long, value_name = "LEVEL", value_parser = parse_level)]
    level: Option<LogLevel>,

    /// Show only lines that contain this text; case is ignored, except in OpenTelemetry log records
    #[arg(long, value_name = "TEXT")]
    text: Option<String>,

    /// Show only lines that mention this trace, and the stack traces below them; takes a trace id
    /// or a traceparent
    #[arg(long, value_name = "ID", value_parser = parse_trace_id)]
    trace: Option<String>,

    /// The output format; json prints one object per line, with the time in microseconds since the
    /// Unix epoch
    #[arg(long, value_enum, default_value_t)]
    output: OutputFormat,
}

/// An app and its selected services. An empty list selects all.
type LogSelection = (String, Vec<String>);

pub fn run(session: &CliSession, args: &LogsArgs) -> Result<Exit> {
    run_app_command(session, execute(session, args))
}

async fn execute(session: &CliSession, args: &LogsArgs) -> Result<Exit> {
    let dir = session.data_dir.path();
    let client = session.data_dir.client();
    let CliSession { data_dir, terminal } = session;
    let probe = launch::is_running(&client, data_dir, terminal, SHORT_DAEMON_TIMEOUT).await;
    let is_worker = data_dir.belongs_to_worker();
    let is_running = matches!(probe, Ok(true)) && !is_worker;
    let reader = if is_running { session.log_reader() } else { LogReader::new(dir) };
    if is_worker || !is_running && data_dir.has_cluster_view() && !data_dir.is_remote() {
        terminal.info("showing only this node's logs; a running server shows those of all nodes");
    }
    let selection = match probe {
        _ if is_worker => {
            Err(Failure::new(FailureKind::NotFound, "this worker has no such logs").into())
        }
        Ok(_) => select_running(&client, args).await,
        Err(error) => Err(error),
    };
    let (app, services) = match selection {
        // Logs are on disk, so they are readable without a running app or daemon.
        Err(error)
            if matches!(kind_of(&error), FailureKind::NotFound | FailureKind::Unreachable) =>
        {
            let Some((app, services)) = select_stored(&reader.all_services().await?, args)? else {
                return Err(error);
            };
            let is_known = !is_worker
                && (!reader.covers_cluster() || kind_of(&error) == FailureKind::NotFound);
            if is_known && !offline::is_running(dir, &app)? {
                let message = format!("{app} is not running; showing its stored logs");
                session.terminal.info(&message);
            }
            (app, services)
        }
        selection => selection?,
    };
    let since_ms = args.since.map(unix_ms_ago).transpose()?;
    let (tail, follow) = (args.tail, args.follow);
    let LogsArgs { level, text, trace, .. } = args;
    let filter = LogFilter { level: *level, text: text.clone(), trace: trace.clone() };
    let query = LogQuery { services, since_ms, filter, tail, follow, ..LogQuery::new(app) };
    let mut interrupts = Interrupts::new()?;
    tokio::select! {
        biased;
        () = interrupts.next() => Ok(Exit::Interrupted),
        // Otherwise `synod logs -f | grep -m1 ready` would hang until the next line.
        () = terminal.stdout_closed() => Ok(Exit::Success),
        result = print_logs(reader, is_running.then_some(client), query, args.output, terminal) => {
            result.map(|()| Exit::Success)
        }
    }
}

/// Prints the services' output lines, merged with the daemon's OpenTelemetry log records.
async fn print_logs(
    reader: LogReader,
    client: Option<AdminClient>,
    mut query: LogQuery,
    output: OutputFormat,
    terminal: &Terminal,
) -> Result<()> {
    let mut records =
        client.map(|client| LogRecordPoller::new(client, reader.clone(), query.clone()));
    let LogFilter { text, trace, .. } = query.filter.clone();
    let mut trace_filter = trace.as_ref().map(|trace| TraceLineFilter::new(trace, text.as_deref()));
    // The tail must be computed here only if there are records to merge or a trace filter.
    // Otherwise `LogReader` applies `--tail`.
    let has_records = match &mut records {
        Some(records) => query.tail.is_none() || records.has_records().await,
        None => false,
    };
    let tail = match query.tail.filter(|_| has_records || trace_filter.is_some()) {
        Some(len) => Some(LogTail::read(&reader, &query, len).await.context(READ_ERROR)?),
        None => None,
    };
    let mut pending_records = VecDeque::new();
    if let Some(records) = records.as_mut().filter(|_| has_records) {
        records.skip_before(tail.as_ref().map_or(0, LogTail::since_us) / 1000);
        pending_records = records.backlog().await?.into();
        if records.is_truncated && query.tail.is_none() {
            terminal.info(
                "showing only the newest OpenTelemetry log records; add filters to find \
                     older ones",
            );
        }
    }
    let tail = tail.filter(|_| trace_filter.is_some() || !pending_records.is_empty());
    let mut tail_start = tail.map(|tail| tail.trim(&mut pending_records)).unwrap_or_default();
    if trace_filter.is_some() {
        // Filter here, because the reader would drop continuation lines such as stack traces.
        (query.filter.text, query.filter.trace, query.tail) = (None, None, None);
        query.since_ms = query.since_ms.max(Some(tail_start.at_us / 1000));
    }
    let mut has_output = !pending_records.is_empty();
    let follow = query.follow;
    let mut lines = reader.query(query).context(READ_ERROR)?;
    loop {
        // When following, only a timeout marks the end of the backlog.
        let line = match tokio::time::timeout(CATCH_UP_TIMEOUT, lines.next()).await {
            Ok(line) => line.context(READ_ERROR)?,
            Err(_) if follow => None,
            Err(_) => continue,
        };
        let until_us = line.as_ref().map_or(u64::MAX, |line| line.at_us);
        let due = pending_records.partition_point(|log| log.at_us <= until_us);
        pending_records.drain(..due).try_for_each(|log| print_record(&log, output, terminal))?;
        let Some(line) = line else { break };
        if tail_start.accept(&line, trace_filter.as_mut()) {
            has_output = true;
            print_line(&line, output, terminal)?;
        }
        if follow && pending_records.is_empty() {
            break;
        }
    }
    if !follow {
        if let Some(trace) = trace.filter(|_| !has_output) {
            terminal.info(&format!(
                "no matching line mentions this trace; `synod trace show {trace}` shows its \
                     spans"
            ));
        }
        return Ok(());
    }
    let follow_lines = async {
        while let Some(line) = lines.next().await.context(READ_ERROR)? {
            if tail_start.accept(&line, trace_filter.as_mut()) {
                print_line(&line, output, terminal)?;
            }
        }
        Ok(())
    };
    tokio::select! {
        biased;
        result = follow_records(records, output, terminal) => result,
        result = follow_lines => result,
    }
}

async fn follow_records(
    records: Option<LogRecordPoller>,
    output: OutputFormat,
    terminal: &Terminal,
) -> Result<()> {
    let Some(mut records) = records else { return std::future::pending().await };
    loop {
        records.next().await?.iter().try_for_each(|log| print_record(log, output, terminal))?;
    }
}

/// Resolves the arguments against the running apps.
async fn select_running(client: &AdminClient, args: &LogsArgs) -> Result<LogSelection> {
    let mut app = match &args.app {
        Some(app) => Some(resolve::app(client, Some(app)).await?),
        None => None,
    };
    let mut services = Vec::new();
    for arg in &args.services {
        let found = match &app {
            Some(app) if !arg.contains('/') => {
                resolve::QualifiedService { app: app.clone(), service: arg.clone() }
            }
            _ => resolve::service(client, arg).await?,
        };
        resolve::ensure_service_exists(client, &found).await?;
        if app.as_ref().is_some_and(|app| *app != found.app) {
            return Err(Failure::new(
                FailureKind::Usage,
                "cannot show the logs of more than one app at a time",
            )
            .into());
        }
        app = Some(found.app);
        services.push(found.service);
    }
    match app {
        Some(app) => Ok((app, services)),
        None => Ok((resolve::app(client, None).await?, services)),
    }
}

/// Resolves the arguments against the apps that have stored logs.
fn select_stored(stored: &LoggedServices, args: &LogsArgs) -> Result<Option<LogSelection>> {
    let requested = args.app.as_ref();
    let requested =
        requested.map(|arg| manifest_file::app_name(arg).unwrap_or_else(|| arg.clone()));
    let is_qualified = args.services.iter().any(|arg| arg.contains('/'));
    let app = match (requested, LocalManifest::find_or_compose(|app| stored.contains_key(app))) {
        (None, Some(manifest)) if !is_qualified => match manifest.app {
            None => return Ok(None),
            manifest => manifest,
        },
        (requested, _) => requested,
    };
    let targets = args.services.iter().map(|arg| match arg.split_once('/') {
        Some((app, service)) => (Some(app), service),
        None => (None, arg.as_str()),
    });
    let targets: Vec<(Option<&str>, &str)> = targets.collect();
    let is_selected = |(name, services): &(&String, &BTreeSet<String>)| {
        app.as_ref().is_none_or(|app| app == *name)
            && targets.iter().all(|(app, service)| {
                app.is_none_or(|app| app == *name) && services.contains(*service)
            })
    };
    let selected: Vec<&String> = stored.iter().filter(is_selected).map(|(name, _)| name).collect();
    let app = match selected.as_slice() {
        [] => return Ok(None),
        [only] => (*only).clone(),
        several => {
            let names: Vec<&str> = several.iter().map(|name| name.as_str()).collect();
            let message = format!(
                "several stopped apps have logs; name one with --app: {}",
                names.join(", ")
            );
            return Err(Failure::new(FailureKind::Usage, message).into());
        }
    };
    Ok(Some((app, targets.into_iter().map(|(_, service)| service.to_owned()).collect())))
}

fn parse_level(arg: &str) -> Result<LogLevel, &'static str> {
    LogLevel::parse(arg).ok_or("expected trace, debug, info, warn or error")
}

fn parse_trace_id(arg: &str) -> Result<String, &'static str> {
    trace_id(arg).ok_or("expected a trace id of 32 hexadecimal digits")
}

fn unix_ms_ago(ago: Duration) -> Result<u64> {
    let now = SystemTime::now().duration_since(UNIX_EPOCH).context("the clock is before 1970")?;
    let then = now.saturating_sub(ago);
    u64::try_from(then.as_millis()).context("the system time is out of range")
}

fn print_line(line: &LogLine, output: OutputFormat, terminal: &Terminal) -> Result<()> {
    let text = match output {
        OutputFormat::Json => Some(serde_json::to_string(line)?),
        OutputFormat::Table => log_lines::format_line(line, &terminal.for_stdout()),
    };
    Ok(text.map_or(Ok(()), |text| terminal.print(&text))?)
}

fn print_record(log: &Log, output: OutputFormat, terminal: &Terminal) -> Result<()> {
    match output {
        OutputFormat::Json => Ok(terminal.print(&records::as_json(log)?)?),
        OutputFormat::Table => synod_correlate::as_lines(log)
            .iter()
            .try_for_each(|line| print_line(line, output, terminal)),
    }
}

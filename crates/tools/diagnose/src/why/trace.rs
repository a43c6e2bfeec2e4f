//! Collects a trace's spans and related log lines.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;

use anyhow::{Context, Result};
use serde_json::Value;
use synod_api::TraceParams;
use synod_client::AdminClient;
use synod_diagnosis::{
    Cause, Reason, RequestSpan, RequestTrace, SpanRole, SystemFacts, TraceLogLine, UNKNOWN,
    WorkItem, diagnose_trace_and_later_work, explain_line, is_status_report,
};
use synod_logs::{LogFilter, LogLevel, LogLine, LogQuery, LogReader};
use synod_operation::{Failure, FailureKind};
use synod_telemetry::Span as TracedSpan;

use super::facts::{self, read_lines};
use super::log_text::{self, SEVERITY_ERROR, line_text, parse_exception, record_text};
use super::wrapped_lines::join_wrapped;

/// The time after a failure in which a service may still log about it, for example while it
/// crashes.
const LOG_WINDOW_US: u64 = 2_000_000;
/// The maximum number of lines to read per service.
const LINES_MAX: usize = 10_000;

/// Diagnoses a trace from its spans, or else from the log lines with its id.
pub async fn diagnose_trace(
    client: &AdminClient,
    reader: &LogReader,
    id: &str,
) -> Result<Vec<Cause>> {
    if let Some(mut trace) = fetch(client, id).await {
        let names: BTreeSet<_> = trace.spans.iter().map(|span| span.app.clone()).collect();
        let mut apps = client.apps(None).await?;
        apps.retain(|app| names.contains(&app.app));
        let mut facts = facts::collect(client, reader, &apps).await?;
        add_output(client, reader, &mut trace, &facts).await?;
        if trace.lines.iter().any(|line| !line.has_trace_id) {
            // The counts tell background errors from those of requests.
            super::failed_requests::add(client, reader, &mut facts, None).await?;
        }
        let causes = diagnose_trace_and_later_work(&trace, &facts);
        if !causes.is_empty() {
            return Ok(causes);
        }
    }
    diagnose_from_logs(client, reader, id).await
}

/// Fetches a trace's spans and SDK log records, if the daemon has any.
pub(super) async fn fetch(client: &AdminClient, id: &str) -> Option<RequestTrace> {
    let details = client.show_trace(id).await.ok()?;
    let (spans, logs) = (details.trace.spans, details.logs);
    let lines = logs.into_iter().map(|log| TraceLogLine {
        text: record_text(&log),
        app: log.app,
        service: log.service,
        at_us: log.at_us,
        is_error: log.severity >= SEVERITY_ERROR,
        has_trace_id: true,
    });
    Some(RequestTrace {
        id: id.to_owned(),
        spans: spans.into_iter().map(convert_span).collect(),
        lines: lines.collect(),
    })
}

/// Adds each service's output from the time when its spans, or calls to it, failed.
pub(super) async fn add_output(
    client: &AdminClient,
    reader: &LogReader,
    trace: &mut RequestTrace,
    facts: &SystemFacts,
) -> Result<()> {
    // Names from spans become paths, so accept only services that have a log.
    let logged_services = reader.all_services().await?;
    let mut windows: BTreeMap<(&str, &str), (u64, u64)> = BTreeMap::new();
    for span in trace.spans.iter().filter(|span| span.is_error) {
        let callees = facts.services.iter().filter(|service| {
            span.address.as_ref().is_some_and(|address| service.addresses.contains(address))
        });
        let callees = callees.map(|service| (&*service.summary.app, &*service.summary.service));
        let end_us = span.start_us.saturating_add(span.duration_us);
        for name in callees.chain([(&*span.app, &*span.service)]) {
            let window = windows.entry(name).or_insert((span.start_us, end_us));
            *window = (window.0.min(span.start_us), window.1.max(end_us));
        }
    }
    windows.retain(|(app, service), _| {
        logged_services.get(*app).is_some_and(|all| all.contains(*service))
    });
    for ((app, service), (start_us, end_us)) in windows {
        let next_failure_us = next_failure_us(client, &trace.id, (app, service), end_us).await;
        let period_us = start_us..=end_us.saturating_add(LOG_WINDOW_US);
        for line in read_period(reader, (app, service), period_us).await? {
            let has_trace_id = line.raw.as_ref().unwrap_or(&line.text).contains(&trace.id);
            let may_belong =
                line.at_us < next_failure_us && log_text::may_belong_to(&line, &trace.id);
            if !has_trace_id && !may_belong {
                continue;
            }
            trace.lines.push(TraceLogLine {
                app: app.to_owned(),
                service: service.to_owned(),
                at_us: line.at_us,
                text: line_text(&line),
                is_error: line.level >= Some(LogLevel::Error),
                has_trace_id,
            });
        }
    }
    trace.lines.sort_by_key(|line| line.at_us);
    Ok(())
}

/// Returns the start of the service's first other failed trace after `end_us`. Later output may
/// belong to that one.
async fn next_failure_us(
    client: &AdminClient,
    id: &str,
    (app, service): (&str, &str),
    end_us: u64,
) -> u64 {
    let params = TraceParams {
        app: Some(app.into()),
        service: Some(service.into()),
        status: Some("error".into()),
        since_us: Some(end_us),
        until_us: Some(end_us.saturating_add(LOG_WINDOW_US)),
        ..Default::default()
    };
    let traces = client.list_traces(&params).await.unwrap_or_default().traces;
    let later =
        traces.iter().filter(|other| other.start_us > end_us && other.trace_id.to_string() != id);
    later.map(|other| other.start_us).min().unwrap_or(u64::MAX)
}

async fn read_period(
    reader: &LogReader,
    (app, service): (&str, &str),
    period_us: RangeInclusive<u64>,
) -> Result<Vec<LogLine>> {
    let since_ms = Some(period_us.start() / 1000);
    let query = LogQuery { services: vec![service.to_owned()], since_ms, ..LogQuery::new(app) };
    let mut lines = reader.query(query).context("failed to read the logs")?;
    let mut read = Vec::new();
    while read.len() < LINES_MAX
        && let Some(line) = lines.next().await.context("failed to read the logs")?
        && line.at_us <= *period_us.end()
    {
        read.push(line);
    }
    Ok(join_wrapped(read))
}

/// Returns the delivery or step that a span with these attributes attempted.
fn work_item(attribute: impl Fn(&str) -> Option<String>) -> Option<WorkItem> {
    if let Some((saga, step)) = attribute("synod.saga").zip(attribute("synod.saga.step")) {
        let is_undo = attribute("synod.saga.direction").as_deref() == Some("undo");
        return Some(WorkItem::Step { saga, step, is_undo });
    }
    let position = attribute("synod.event.position").and_then(|position| position.parse().ok());
    Some(WorkItem::Delivery { subscription: attribute("synod.subscription")?, position })
}

/// Converts a stored span for diagnosis. Accepts both old and new attribute conventions.
fn convert_span(span: TracedSpan) -> RequestSpan {
    let first_attribute = |names: &[&str]| {
        names.iter().find_map(|name| span.attributes.get(*name)).map(|value| match value {
            Value::String(text) => text.clone(),
            value => value.to_string(),
        })
    };
    let role = match &*span.kind {
        _ if span.attributes.contains_key("synod.cause") => SpanRole::Gateway,
        "consumer" | "server" => SpanRole::Server,
        "client" | "producer" => SpanRole::Client,
        _ => SpanRole::Internal,
    };
    let url = first_attribute(&["url.full", "http.url"]);
    let peer = first_attribute(&["server.address", "net.peer.name"])
        .zip(first_attribute(&["server.port", "net.peer.port"]));
    let authority = || url.as_ref()?.split('/').nth(2).map(str::to_owned);
    let address = peer.map(|(host, port)| format!("{host}:{port}")).or_else(authority);
    let subject = first_attribute(&["db.query.text", "db.statement"]).or(url);
    let status = first_attribute(&["http.response.status_code", "http.status_code"]);
    let work = work_item(|name| first_attribute(&[name]));
    // Synod records an attempt, but its failure lies with the service that it calls.
    let target = work.as_ref().and_then(|_| first_attribute(&["peer.service"]));
    RequestSpan {
        id: span.span_id.to_string(),
        parent: span.parent_id.map(|parent| parent.to_string()),
        app: span.app,
        service: target.unwrap_or(span.service),
        name: span.name,
        role,
        work,
        start_us: span.start_us,
        duration_us: span.duration_us,
        is_error: span.is_error,
        message: span.status_message,
        status: status.and_then(|status| status.parse().ok()),
        subject: subject.filter(|_| role == SpanRole::Client),
        address: address.filter(|_| role == SpanRole::Client),
        exception: span.events.iter().rev().find_map(|event| parse_exception(&event.attributes)),
    }
}

/// Reports the first error that was logged with the trace id.
async fn diagnose_from_logs(
    client: &AdminClient,
    reader: &LogReader,
    trace: &str,
) -> Result<Vec<Cause>> {
    let mut lines: Vec<(String, LogLine)> = Vec::new();
    for app in reader.services()?.into_keys() {
        let filter = LogFilter { trace: Some(trace.to_owned()), ..LogFilter::default() };
        let printed_lines = read_lines(reader, LogQuery { filter, ..LogQuery::new(&*app) }).await?;
        let sdk_records = log_text::errors(client, log_text::trace_params(&app, trace)).await;
        lines.extend(printed_lines.into_iter().chain(sdk_records).map(|line| (app.clone(), line)));
    }
    lines.sort_by_key(|(_, line)| line.at_us);
    let command = |app: &str| Some(format!("synod logs --app {app} --trace {trace}"));
    let Some((first_app, _)) = lines.first() else {
        let message = format!(
            "no service has printed the trace {trace}; log its id as `trace_id` with each line about a request"
        );
        return Err(Failure::new(FailureKind::NotFound, message).into());
    };
    // The first error most likely caused the others.
    let is_error = |line: &LogLine| line.level >= Some(LogLevel::Error);
    let errors = lines.iter().filter(|(_, line)| is_error(line));
    let Some((app, first_error)) =
        errors.clone().min_by_key(|(_, line)| is_status_report(&line_text(line)))
    else {
        let evidence = Reason {
            text: format!("{} log lines have this trace id, and none is an error", lines.len()),
            at_ms: None,
            command: command(first_app),
        };
        return Ok(vec![Cause {
            app: Some(first_app.clone()),
            service: None,
            rule: "no-error",
            problem: format!("no error was logged for {trace}"),
            reasons: vec![evidence],
            remedy: "read the trace's logs".into(),
        }]);
    };
    let (rule, explanation, remedy) = match line_text(first_error) {
        text if is_status_report(&text) => ("failed", UNKNOWN.to_owned(), "read the trace's logs"),
        text => explain_line(&text),
    };
    let evidence = errors.map(|(app, line)| Reason {
        text: format!("{app}/{} printed: {}", line.service, line_text(line)),
        at_ms: Some(line.at_us / 1000),
        command: command(app),
    });
    Ok(vec![Cause {
        app: Some(app.clone()),
        service: Some(first_error.service.clone()),
        rule,
        problem: format!("{trace} failed in {app}/{}: {explanation}", first_error.service),
        reasons: evidence.take(10).collect(),
        remedy: remedy.to_owned(),
    }])
}

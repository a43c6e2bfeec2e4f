//! Collects a trace's spans and related log lines.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Context, Result};
use serde_json::Value;
use synod_client::AdminClient;
use synod_diagnosis::{
    Cause, Reason, RequestSpan, RequestTrace, SpanRole, SystemFacts, TraceLogLine, explain_line,
};
use synod_logs::{LogFilter, LogLevel, LogLine, LogQuery, LogReader};
use synod_operation::{Failure, FailureKind};
use synod_telemetry::Span as TracedSpan;

use super::facts::{self, read_lines};
use super::log_text::{self, SEVERITY_ERROR, line_text, parse_exception, record_text};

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
        let facts = facts::collect(client, reader, &apps).await?;
        add_output(reader, &mut trace, &facts).await?;
        if let Some(cause) = synod_diagnosis::diagnose_trace(&trace, &facts) {
            return Ok(vec![cause]);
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
    reader: &LogReader,
    trace: &mut RequestTrace,
    facts: &SystemFacts,
) -> Result<()> {
    // Names from spans become paths, so accept only services that have a log.
    let logged_services = reader.services()?;
    let mut windows: BTreeMap<(&str, &str), (u64, u64)> = BTreeMap::new();
    for span in trace.spans.iter().filter(|span| span.is_error) {
        let callees = facts.services.iter().filter(|service| {
            span.address.as_ref().is_some_and(|address| service.addresses.contains(address))
        });
        let callees = callees.map(|service| (&*service.summary.app, &*service.summary.service));
        let end_us = span.start_us.saturating_add(span.duration_us).saturating_add(LOG_WINDOW_US);
        for name in callees.chain([(&*span.app, &*span.service)]) {
            let window = windows.entry(name).or_insert((span.start_us, end_us));
            *window = (window.0.min(span.start_us), window.1.max(end_us));
        }
    }
    windows.retain(|(app, service), _| {
        logged_services.get(*app).is_some_and(|all| all.contains(*service))
    });
    for ((app, service), (start_us, end_us)) in windows {
        let since_ms = Some(start_us / 1000);
        let query = LogQuery { services: vec![service.to_owned()], since_ms, ..LogQuery::new(app) };
        let mut lines = reader.query(query).context("failed to read the logs")?;
        for _ in 0..LINES_MAX {
            let line = lines.next().await.context("failed to read the logs")?;
            let Some(line) = line.filter(|line| line.at_us <= end_us) else { break };
            trace.lines.push(TraceLogLine {
                app: app.to_owned(),
                service: service.to_owned(),
                at_us: line.at_us,
                text: line_text(&line),
                is_error: line.level >= Some(LogLevel::Error),
                has_trace_id: line.raw.as_ref().unwrap_or(&line.text).contains(&trace.id),
            });
        }
    }
    trace.lines.sort_by_key(|line| line.at_us);
    Ok(())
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
    RequestSpan {
        id: span.span_id.to_string(),
        parent: span.parent_id.map(|parent| parent.to_string()),
        app: span.app,
        service: span.service,
        name: span.name,
        role,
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
    let Some((app, first_error)) = lines.iter().find(|(_, line)| is_error(line)) else {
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
    let (rule, explanation, remedy) = explain_line(&line_text(first_error));
    let evidence = lines.iter().filter(|(_, line)| is_error(line)).map(|(app, line)| Reason {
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

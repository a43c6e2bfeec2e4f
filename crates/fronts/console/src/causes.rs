//! Runs the diagnosis of `synod why`. It reads the logs of every service, so results are cached and
//! pages wait only briefly.

use synod_correlate::{as_lines, severity};
use synod_diagnosis::{Cause, Reason};
use synod_logs::{LogFilter, LogLevel, LogQuery};
use synod_sys::clock::now_us;
use synod_telemetry::{LogQuery as RecordQuery, TraceId};
use synod_text::truncate;

use crate::console::Console;
use crate::diagnosis_cache::{DiagnosisResult, DiagnosisRun};
use crate::window::MINUTE_US;

/// Diagnoses all apps, for a page of `app`. `fingerprint` summarizes the app's state, and a change
/// invalidates the cached result.
pub(crate) async fn diagnose_all(
    console: &Console,
    app: &str,
    fingerprint: String,
) -> DiagnosisResult {
    start_diagnosis(console, app.to_owned(), None, fingerprint).wait().await
}

pub(crate) async fn diagnose_trace(
    console: &Console,
    trace: TraceId,
    spans: usize,
) -> DiagnosisResult {
    start_diagnosis(console, format!("/{trace}"), Some(trace), spans.to_string()).wait().await
}

fn start_diagnosis(
    console: &Console,
    subject: String,
    trace: Option<TraceId>,
    fingerprint: String,
) -> DiagnosisRun {
    let owned_console = console.clone();
    console.diagnoses.get_or_start(subject, fingerprint, async move {
        let mut causes = (owned_console.deps.diagnose)(trace).await;
        for cause in causes.iter_mut().flatten().filter(|_| trace.is_none()) {
            cause.reasons.extend(last_error(&owned_console, cause).await);
        }
        causes
    })
}

/// Returns the failing service's last recent error message, unless `cause` already has it. Most
/// programs do not tag errors with their request.
async fn last_error(console: &Console, cause: &Cause) -> Option<Reason> {
    let (app, service) = (cause.app.clone()?, cause.service.clone()?);
    let since_us = now_us() - 2 * MINUTE_US;
    let line_query = LogQuery {
        services: vec![service.clone()],
        since_ms: Some(since_us / 1000),
        filter: LogFilter { level: Some(LogLevel::Error), ..LogFilter::default() },
        tail: Some(20),
        ..LogQuery::new(&*app)
    };
    let command = Some(format!("synod logs {app}/{service} --level error"));
    let logged = RecordQuery {
        app: Some(app),
        service: Some(service),
        severity_min: Some(severity(LogLevel::Error)),
        since_us: Some(since_us),
        limit: 1,
        ..RecordQuery::default()
    };
    let logged = console.query_telemetry(move |telemetry| telemetry.logs(&logged)).await.ok()?.logs;
    let mut last = logged.last().and_then(|log| as_lines(log).into_iter().next());
    let mut lines = console.logs.query(line_query).ok()?;
    while let Some(line) = lines.next().await.ok()? {
        // Stack frames have no level of their own.
        if line.detected_level() == Some(LogLevel::Error)
            && last.as_ref().is_none_or(|last| last.at_us <= line.at_us)
        {
            last = Some(line);
        }
    }
    let mut texts = cause.reasons.iter().map(|reason| &reason.text).chain([&cause.problem]);
    let last = last.filter(|last| !texts.any(|text| text.contains(last.text.trim())))?;
    Some(Reason {
        text: format!("last error: {}", truncate(&last.text, 300)),
        at_ms: Some(last.at_us / 1000),
        command,
    })
}

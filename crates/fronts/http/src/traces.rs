//! What happened: traces, log records and metrics of SDKs, and the timeline.

use axum::extract::{Path, State};
use serde::{Deserialize, Serialize};
use synod_logs::LogLine;
use synod_telemetry::{
    Event, EventQuery, Log, LogPage, LogQuery, MetricQuery, QueryError, Series, Share, Status,
    Telemetry, Trace, TraceId, TracePage, TraceQuery, Usage,
};

use crate::api::Api;
use crate::extract::Params;
use crate::json::Json;
use crate::problem::{Kind, Problem};

/// So many log records come with a trace.
const LINES_MAX: usize = 1000;

/// A result, with what telemetry keeps: `kept` tells dropped data from data that never existed.
#[derive(Serialize)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(rename = "{T}Result"))]
pub(crate) struct Kept<T> {
    #[serde(flatten)]
    answer: T,
    kept: Usage,
}

#[derive(Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub(crate) struct Traces {
    /// Only this app.
    app: Option<String>,
    /// Only this service.
    service: Option<String>,
    /// The name of the span.
    operation: Option<String>,
    /// `error` or `ok`.
    status: Option<String>,
    /// The shortest duration of the span.
    min_us: Option<u64>,
    /// The longest duration of the span.
    max_us: Option<u64>,
    /// `name=value` of the span, of one of its events or of its service.
    attribute: Option<String>,
    /// A text to search for.
    text: Option<String>,
    /// From this time on, in microseconds since the Unix epoch.
    since_us: Option<u64>,
    /// Up to this time, in microseconds since the Unix epoch.
    until_us: Option<u64>,
    /// The most traces: 0 stands for 20, and the maximum is 500.
    #[serde(default)]
    limit: usize,
}

pub(crate) async fn list(
    State(api): State<Api>,
    Params(asked): Params<Traces>,
) -> Result<Json<Kept<TracePage>>, Problem> {
    let status = match asked.status.as_deref() {
        None => None,
        Some("error") => Some(Status::Error),
        Some("ok") => Some(Status::Ok),
        Some(other) => return Err(bad(format!("status={other:?} is neither error nor ok"))),
    };
    let attribute = asked.attribute.map(|text| match text.split_once('=') {
        Some((name, value)) if !name.is_empty() => Ok((name.to_owned(), value.to_owned())),
        _ => Err(bad(format!("attribute={text:?} is not NAME=VALUE"))),
    });
    let query = TraceQuery {
        app: asked.app,
        service: asked.service,
        operation: asked.operation,
        status,
        duration_us_min: asked.min_us,
        duration_us_max: asked.max_us,
        attributes: attribute.transpose()?.into_iter().collect(),
        text: asked.text,
        since_us: asked.since_us,
        until_us: asked.until_us,
        limit: asked.limit,
    };
    ask(&api, Share::Spans, move |telemetry| telemetry.traces(&query)).await
}

#[derive(Serialize)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(rename = "Trace"))]
pub(crate) struct Whole {
    #[serde(flatten)]
    trace: Trace,
    /// What SDKs logged in it.
    logs: Vec<Log>,
    /// What instances printed with its id.
    printed: Vec<LogLine>,
}

pub(crate) async fn show(
    State(api): State<Api>,
    Path(id): Path<String>,
) -> Result<Json<Kept<Whole>>, Problem> {
    let id = id
        .parse::<TraceId>()
        .map_err(|error| Problem::new(Kind::TraceNotFound, error.to_string()))?;
    let found = ask(&api, Share::Spans, move |telemetry| {
        let Some(trace) = telemetry.trace(id)? else { return Ok(None) };
        let query = LogQuery { trace: Some(id), limit: LINES_MAX, ..LogQuery::default() };
        Ok(Some((trace, telemetry.logs(&query)?.logs)))
    });
    let Json(Kept { answer, kept }) = found.await?;
    let Some((trace, logs)) = answer else {
        let detail = format!(
            "there is no trace {id}: it has no span yet, was not sampled, or is kept no longer"
        );
        return Err(Problem::new(Kind::TraceNotFound, detail));
    };
    let printed = synod_correlate::printed(api.logs(), &trace).await.map_err(|error| {
        Problem::new(Kind::Internal, format!("the logs cannot be read: {error}"))
    })?;
    Ok(Json(Kept { answer: Whole { trace, logs, printed }, kept }))
}

#[derive(Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub(crate) struct Logs {
    /// Only this app.
    app: Option<String>,
    /// Only this service.
    service: Option<String>,
    /// Only records of this trace.
    trace: Option<String>,
    /// The lowest severity, as OTLP's number: 9 is INFO, 13 WARN, 17 ERROR.
    severity: Option<u8>,
    /// Only records that contain this text.
    text: Option<String>,
    /// From this time on, in microseconds since the Unix epoch.
    since_us: Option<u64>,
    /// Up to this time, in microseconds since the Unix epoch.
    until_us: Option<u64>,
    /// The most records: 0 stands for 200, and the maximum is 5000.
    #[serde(default)]
    limit: usize,
}

pub(crate) async fn logs(
    State(api): State<Api>,
    Params(asked): Params<Logs>,
) -> Result<Json<Kept<LogPage>>, Problem> {
    let trace = asked.trace.map(|id| id.parse::<TraceId>()).transpose();
    let query = LogQuery {
        app: asked.app,
        service: asked.service,
        trace: trace.map_err(|error| bad(error.to_string()))?,
        severity_min: asked.severity,
        text: asked.text,
        since_us: asked.since_us,
        until_us: asked.until_us,
        limit: asked.limit,
    };
    ask(&api, Share::Logs, move |telemetry| telemetry.logs(&query)).await
}

#[derive(Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub(crate) struct Metrics {
    /// Only this app.
    app: Option<String>,
    /// Only this service.
    service: Option<String>,
    /// Only this metric.
    name: Option<String>,
    /// From this time on, in microseconds since the Unix epoch.
    since_us: Option<u64>,
    /// Up to this time, in microseconds since the Unix epoch.
    until_us: Option<u64>,
    /// Limits the response; 0 stands for the default.
    #[serde(default)]
    limit: usize,
}

#[derive(Serialize)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(rename = "Metrics"))]
pub(crate) struct Found {
    series: Vec<Series>,
}

pub(crate) async fn metrics(
    State(api): State<Api>,
    Params(asked): Params<Metrics>,
) -> Result<Json<Kept<Found>>, Problem> {
    let Metrics { app, service, name, since_us, until_us, limit } = asked;
    let query = MetricQuery { app, service, name, since_us, until_us, step_us: 0, limit };
    ask(&api, Share::Metrics, move |telemetry| Ok(Found { series: telemetry.metrics(&query)? }))
        .await
}

#[derive(Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub(crate) struct Events {
    /// Only this app.
    app: Option<String>,
    /// Only this service.
    service: Option<String>,
    /// Only this kind, such as `deployed`.
    kind: Option<String>,
    /// From this time on, in microseconds since the Unix epoch.
    since_us: Option<u64>,
    /// Up to this time, in microseconds since the Unix epoch.
    until_us: Option<u64>,
    /// The most events; 0 stands for the default.
    #[serde(default)]
    limit: usize,
}

#[derive(Serialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub(crate) struct Timeline {
    events: Vec<Event>,
}

pub(crate) async fn timeline(
    State(api): State<Api>,
    Params(asked): Params<Events>,
) -> Result<Json<Kept<Timeline>>, Problem> {
    let Events { app, service, kind, since_us, until_us, limit } = asked;
    let query = EventQuery { app, service, kind, since_us, until_us, limit };
    ask(&api, Share::Events, move |telemetry| Ok(Timeline { events: telemetry.events(&query)? }))
        .await
}

/// Asks on a thread that may wait for the disk.
async fn ask<T: Send + 'static>(
    api: &Api,
    share: Share,
    question: impl FnOnce(&Telemetry) -> Result<T, QueryError> + Send + 'static,
) -> Result<Json<Kept<T>>, Problem> {
    let permit = api.begin_wait()?;
    let telemetry = api.telemetry().clone();
    let asked = tokio::task::spawn_blocking(move || {
        let _permit = permit;
        Ok(Kept { answer: question(&telemetry)?, kept: telemetry.usage_with_oldest_of(share) })
    });
    match asked.await {
        Ok(Ok(answer)) => Ok(Json(answer)),
        Ok(Err(QueryError::Unreadable(error))) => {
            Err(Problem::new(Kind::Internal, format!("telemetry cannot be read: {error}")))
        }
        Err(error) => Err(Problem::new(Kind::Internal, format!("the search ended early: {error}"))),
    }
}

fn bad(detail: String) -> Problem {
    Problem::new(Kind::BadQuery, detail)
}

//! Telemetry queries: traces, SDK logs and metrics, and the timeline.

use axum::extract::{Path, State};
use synod_api::{
    LogRecordParams, MetricList, MetricParams, TelemetryResult, TimelineParams, TimelineResponse,
    TraceDetails, TraceParams,
};
use synod_rest::{Problem, ProblemKind, QueryParams, TelemetryJson};
use synod_telemetry::{
    EventQuery, LogPage, LogQuery, MetricQuery, QueryError, SignalKind, SpanStatus, Telemetry,
    TraceId, TracePage, TraceQuery,
};

use crate::api::AdminApi;

/// The maximum number of log records returned with a trace.
const TRACE_LOGS_MAX: usize = 1000;

pub(crate) async fn list(
    State(api): State<AdminApi>,
    QueryParams(params): QueryParams<TraceParams>,
) -> Result<TelemetryJson<TracePage>, Problem> {
    let status = match params.status.as_deref() {
        None => None,
        Some("error") => Some(SpanStatus::Error),
        Some("ok") => Some(SpanStatus::Ok),
        Some(other) => return Err(bad_query(format!("status={other:?} is neither error nor ok"))),
    };
    let attribute = params.attribute.map(|text| match text.split_once('=') {
        Some((name, value)) if !name.is_empty() => Ok((name.to_owned(), value.to_owned())),
        _ => Err(bad_query(format!("attribute={text:?} is not NAME=VALUE"))),
    });
    let query = TraceQuery {
        app: params.app,
        service: params.service,
        operation: params.operation,
        status,
        duration_us_min: params.min_us,
        duration_us_max: params.max_us,
        attributes: attribute.transpose()?.into_iter().collect(),
        text: params.text,
        since_us: params.since_us,
        until_us: params.until_us,
        limit: params.limit,
    };
    run_query(&api, SignalKind::Spans, move |telemetry| telemetry.traces(&query)).await
}

pub(crate) async fn show(
    State(api): State<AdminApi>,
    Path(id): Path<String>,
) -> Result<TelemetryJson<TraceDetails>, Problem> {
    let id = id
        .parse::<TraceId>()
        .map_err(|error| Problem::new(ProblemKind::TraceNotFound, error.to_string()))?;
    let found = run_query(&api, SignalKind::Spans, move |telemetry| {
        let Some(trace) = telemetry.trace(id)? else { return Ok(None) };
        let query = LogQuery { trace: Some(id), limit: TRACE_LOGS_MAX, ..LogQuery::default() };
        Ok(Some((trace, telemetry.logs(&query)?.logs)))
    });
    let TelemetryJson(TelemetryResult { data, retained }) = found.await?;
    let Some((trace, logs)) = data else {
        let detail =
            format!("there is no trace {id}: it has no span yet, was not sampled, or has expired");
        return Err(Problem::new(ProblemKind::TraceNotFound, detail));
    };
    let printed = synod_correlate::trace_lines(api.logs(), &trace).await.map_err(|error| {
        Problem::new(ProblemKind::Internal, format!("failed to read the logs: {error}"))
    })?;
    let data = TraceDetails { trace, logs, printed, missing_nodes: api.missing_nodes().await };
    Ok(TelemetryJson(TelemetryResult { data, retained }))
}

pub(crate) async fn logs(
    State(api): State<AdminApi>,
    QueryParams(params): QueryParams<LogRecordParams>,
) -> Result<TelemetryJson<LogPage>, Problem> {
    let trace = params.trace.map(|id| id.parse::<TraceId>()).transpose();
    let query = LogQuery {
        app: params.app,
        service: params.service,
        trace: trace.map_err(|error| bad_query(error.to_string()))?,
        severity_min: params.severity,
        scope: params.scope,
        text: params.text,
        since_us: params.since_us,
        until_us: params.until_us,
        limit: params.limit,
    };
    run_query(&api, SignalKind::Logs, move |telemetry| telemetry.logs(&query)).await
}

pub(crate) async fn metrics(
    State(api): State<AdminApi>,
    QueryParams(params): QueryParams<MetricParams>,
) -> Result<TelemetryJson<MetricList>, Problem> {
    let MetricParams { app, service, name, since_us, until_us, limit } = params;
    let query = MetricQuery { app, service, name, since_us, until_us, step_us: 0, limit };
    run_query(&api, SignalKind::Metrics, move |telemetry| {
        let page = telemetry.metric_page(&query)?;
        Ok(MetricList { series: page.series, searched_since_us: page.searched_since_us })
    })
    .await
}

pub(crate) async fn timeline(
    State(api): State<AdminApi>,
    QueryParams(params): QueryParams<TimelineParams>,
) -> Result<TelemetryJson<TimelineResponse>, Problem> {
    let TimelineParams { app, service, kind, since_us, until_us, limit } = params;
    let query = EventQuery { app, service, kind, since_us, until_us, limit };
    run_query(&api, SignalKind::Events, move |telemetry| {
        Ok(TimelineResponse { events: telemetry.events(&query)? })
    })
    .await
}

/// Runs `query` until it finishes or the request ends.
async fn run_query<T: Send + 'static>(
    api: &AdminApi,
    signal: SignalKind,
    query: impl FnOnce(&Telemetry) -> Result<T, QueryError> + Send + 'static,
) -> Result<TelemetryJson<T>, Problem> {
    let _permit = api.app_api().wait_permit()?;
    let task = api.telemetry().query(move |telemetry| {
        Ok(TelemetryResult {
            data: query(telemetry)?,
            retained: telemetry.usage_with_oldest_of(signal),
        })
    });
    match task.await {
        Ok(response) => Ok(TelemetryJson(response)),
        Err(QueryError::Unreadable(error)) => {
            Err(Problem::new(ProblemKind::Internal, format!("failed to read telemetry: {error}")))
        }
        Err(error) => {
            Err(Problem::new(ProblemKind::Internal, format!("the telemetry query failed: {error}")))
        }
    }
}

fn bad_query(detail: String) -> Problem {
    Problem::new(ProblemKind::BadQuery, detail)
}

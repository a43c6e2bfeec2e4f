//! Handler for service logs.

use std::time::Duration;

use axum::extract::State;
use axum::response::Response;
use http::HeaderValue;
use synod_api::LogLineParams;
use synod_logs::{LogFilter, LogLevel, LogQuery, trace_id};
use synod_rest::{AppName, Problem, ProblemKind, QueryParams, is_valid_name, log_response};

use crate::api::AdminApi;

/// Streams an app's log lines. The app need not exist, since logs outlive it.
pub(crate) async fn read(
    State(api): State<AdminApi>,
    AppName(app): AppName,
    QueryParams(query): QueryParams<LogLineParams>,
) -> Result<Response, Problem> {
    let permit = api.app_api().wait_permit()?;
    let services: Vec<_> = query.service.iter().flat_map(|names| names.split(',')).collect();
    if let Some(bad) = services.iter().find(|name| !is_valid_name(name)) {
        return Err(Problem::new(ProblemKind::BadQuery, format!("service={bad:?} is not a name")));
    }
    let bad = |name, value: &str, wanted| {
        Problem::new(ProblemKind::BadQuery, format!("{name}={value:?} is not {wanted}"))
    };
    let level = query.level.as_deref().map(|word| {
        LogLevel::parse(word).ok_or_else(|| bad("level", word, "trace, debug, info, warn or error"))
    });
    let trace = query.trace.as_deref().map(|word| {
        trace_id(word).ok_or_else(|| bad("trace", word, "the id of a trace, 32 hexadecimal digits"))
    });
    let filter =
        LogFilter { level: level.transpose()?, text: query.text, trace: trace.transpose()? };
    let query = LogQuery {
        app,
        services: services.into_iter().map(str::to_owned).collect(),
        instance: query.instance,
        since_ms: query.since_ms,
        filter,
        tail: query.tail,
        follow: query.follow,
        whole_lines: false,
        batch_delay: Duration::ZERO,
    };
    let lines = api.logs().query(query).map_err(|error| {
        Problem::new(ProblemKind::Internal, format!("failed to read the logs: {error}"))
    })?;
    let mut response = log_response(api.tasks(), permit, lines);
    for node in api.missing_nodes().await.into_keys().flat_map(HeaderValue::try_from) {
        response.headers_mut().append("x-synod-missing-node", node);
    }
    Ok(response)
}

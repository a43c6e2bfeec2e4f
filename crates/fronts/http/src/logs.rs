//! What instances printed.

use std::time::Duration;

use axum::extract::State;
use axum::response::Response;
use serde::Deserialize;
use synod_logs::{Level, LogFilter, LogLine, LogLines, LogQuery, trace_id};

use crate::api::Api;
use crate::extract::{AppName, Params, is_name};
use crate::ndjson;
use crate::problem::{Kind, Problem};

#[derive(Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub(crate) struct Query {
    /// Only these services, separated by commas.
    service: Option<String>,
    /// Only this instance.
    instance: Option<String>,
    /// From this time on, in milliseconds since the Unix epoch.
    since_ms: Option<u64>,
    /// The lowest level: `trace`, `debug`, `info`, `warn` or `error`.
    level: Option<String>,
    /// Only lines that contain this text.
    text: Option<String>,
    /// Only lines with this trace id.
    trace: Option<String>,
    /// Only the last so many lines.
    tail: Option<usize>,
    /// Keeps the response open for new lines.
    #[serde(default)]
    follow: bool,
}

/// The lines of an app. There need be no such app any more: logs outlive it.
pub(crate) async fn read(
    State(api): State<Api>,
    AppName(app): AppName,
    Params(query): Params<Query>,
) -> Result<Response, Problem> {
    let permit = api.begin_wait()?;
    let services: Vec<_> = query.service.iter().flat_map(|names| names.split(',')).collect();
    if let Some(bad) = services.iter().find(|name| !is_name(name)) {
        return Err(Problem::new(Kind::BadQuery, format!("service={bad:?} is not a name")));
    }
    let bad = |name, value: &str, wanted| {
        Problem::new(Kind::BadQuery, format!("{name}={value:?} is not {wanted}"))
    };
    let level = query.level.as_deref().map(|word| {
        Level::parse(word).ok_or_else(|| bad("level", word, "trace, debug, info, warn or error"))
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
        whole: false,
        gathering: Duration::ZERO,
    };
    let lines = api.logs().query(query).map_err(|error| {
        Problem::new(Kind::Internal, format!("the logs cannot be read: {error}"))
    })?;
    Ok(ndjson::response(&api, permit, lines))
}

impl ndjson::Source for LogLines {
    type Line = LogLine;

    async fn next(&mut self) -> Result<Option<LogLine>, String> {
        Self::next(self).await.map_err(|error| error.to_string())
    }
}

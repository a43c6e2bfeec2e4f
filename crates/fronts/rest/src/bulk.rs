//! Encoders for large admin responses. They are not generic, so they are compiled in this optimised crate.

use axum::response::{IntoResponse, Response};
use synod_api::{MetricList, TelemetryResult, TimelineResponse, TraceDetails};
use synod_logs::{LogLine, LogLines};
use synod_task::Tasks;
use synod_telemetry::{LogPage, TracePage};
use tokio::sync::OwnedSemaphorePermit;

use crate::json::Json;
use crate::ndjson::{LineSource, ndjson_response};

/// The JSON response to a telemetry query.
pub struct TelemetryJson<T>(pub TelemetryResult<T>);

macro_rules! impl_into_response {
    ($($data:ty),+) => {$(
        impl IntoResponse for TelemetryJson<$data> {
            fn into_response(self) -> Response {
                Json(self.0).into_response()
            }
        }
    )+};
}

impl_into_response!(LogPage, MetricList, TimelineResponse, TraceDetails, TracePage);

/// Streams log lines as newline-delimited JSON.
pub fn log_response(tasks: &Tasks, permit: OwnedSemaphorePermit, lines: LogLines) -> Response {
    ndjson_response(tasks, permit, lines)
}

impl LineSource for LogLines {
    type Line = LogLine;

    async fn next(&mut self) -> Result<Option<LogLine>, String> {
        Self::next(self).await.map_err(|error| error.to_string())
    }
}

//! Why there is no answer, in Jaeger's words.

use std::fmt::Display;

use axum::response::{IntoResponse, Response};
use http::StatusCode;
use synod_telemetry::{ParseIdError, TraceId};

use crate::response::JaegerResponse;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct JaegerError {
    status: StatusCode,
    text: String,
}

impl JaegerError {
    /// The question can't be understood.
    pub(crate) fn bad_request(text: impl Into<String>) -> Self {
        Self { status: StatusCode::BAD_REQUEST, text: text.into() }
    }

    #[expect(clippy::needless_pass_by_value, reason = "the shape that map_err wants")]
    pub(crate) fn invalid_id(error: ParseIdError) -> Self {
        Self::bad_request(error.to_string())
    }

    pub(crate) fn not_found(id: TraceId) -> Self {
        let text =
            format!("trace not found: {id} has no span yet, was not sampled, or is kept no longer");
        Self { status: StatusCode::NOT_FOUND, text }
    }

    pub(crate) fn internal(error: &dyn Display) -> Self {
        tracing::warn!(%error, "a question about traces has no answer");
        Self { status: StatusCode::INTERNAL_SERVER_ERROR, text: error.to_string() }
    }
}

impl IntoResponse for JaegerError {
    fn into_response(self) -> Response {
        (self.status, JaegerResponse::<()>::error(self.status.as_u16(), self.text)).into_response()
    }
}

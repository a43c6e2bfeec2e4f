//! Error responses.

use axum::Json;
use axum::response::{IntoResponse, Response};
use http::StatusCode;
use serde_json::json;

use crate::{CallError, log};

/// An error response with a status and a `detail` message, as in RFC 9457.
#[derive(Debug)]
pub struct ProblemResponse {
    status: StatusCode,
    detail: String,
}

impl ProblemResponse {
    pub fn new(status: StatusCode, detail: impl Into<String>) -> Self {
        Self { status, detail: detail.into() }
    }
}

/// Forwards a peer's 4xx status. Other failures become 502, which the client can retry.
impl From<CallError> for ProblemResponse {
    fn from(error: CallError) -> Self {
        let status = match error {
            CallError::Refused { status, .. } => status,
            CallError::OutcomeUnknown(_) => StatusCode::BAD_GATEWAY,
        };
        Self::new(status, error.to_string())
    }
}

impl IntoResponse for ProblemResponse {
    fn into_response(self) -> Response {
        if self.status.is_server_error() {
            log::error(&self.detail, json!({}));
        }
        (self.status, Json(json!({ "detail": self.detail }))).into_response()
    }
}

impl From<std::io::Error> for ProblemResponse {
    fn from(error: std::io::Error) -> Self {
        Self::new(StatusCode::INTERNAL_SERVER_ERROR, error.to_string())
    }
}

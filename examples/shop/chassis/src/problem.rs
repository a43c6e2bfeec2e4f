//! The answer to a request that cannot be met.

use axum::Json;
use axum::response::{IntoResponse, Response};
use http::StatusCode;
use serde_json::json;

use crate::{CallError, log};

/// An error as its caller sees it: a status, and a sentence under `detail`, as in RFC 9457.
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

/// A peer that said no said it to whoever asks here, too. One that could not be asked may be there the next time.
impl From<CallError> for ProblemResponse {
    fn from(error: CallError) -> Self {
        let status = match error {
            CallError::Refused { status, .. } => status,
            CallError::Unknown(_) => StatusCode::BAD_GATEWAY,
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

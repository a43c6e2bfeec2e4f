//! Extracts the saga's id from a step request.

use axum::extract::FromRequestParts;
use http::StatusCode;
use http::request::Parts;

use crate::ProblemResponse;

/// The id of the saga that sent a request. It is the same on every attempt.
#[derive(Debug)]
pub struct SagaId(pub String);

impl<S: Sync> FromRequestParts<S> for SagaId {
    type Rejection = ProblemResponse;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Self, ProblemResponse> {
        let id = parts.headers.get("synod-saga").and_then(|id| id.to_str().ok());
        let id = id.ok_or_else(|| {
            ProblemResponse::new(StatusCode::BAD_REQUEST, "Synod-Saga is missing")
        })?;
        Ok(Self(id.to_owned()))
    }
}

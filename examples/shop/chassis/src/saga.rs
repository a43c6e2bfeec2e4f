//! For whom a service does its step.

use axum::extract::FromRequestParts;
use http::StatusCode;
use http::request::Parts;

use crate::ProblemResponse;

/// The saga that asks for a step. It is the same however often it asks.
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

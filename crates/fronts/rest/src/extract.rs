//! Request extractors whose rejections are problem documents.

use axum::Json;
use axum::extract::rejection::{BytesRejection, JsonRejection};
use axum::extract::{FromRequest, FromRequestParts, Path, Query, Request};
use bytes::Bytes;
use http::StatusCode;
use http::request::Parts;
use http_body::Body as _;
use serde::de::DeserializeOwned;

use crate::problem::{Problem, ProblemKind};

/// The largest body that is read.
pub const BODY_BYTES_MAX: usize = 4 << 20;

pub struct JsonBody<T>(pub T);

impl<T: DeserializeOwned, S: Send + Sync> FromRequest<S> for JsonBody<T> {
    type Rejection = Problem;

    async fn from_request(request: Request, state: &S) -> Result<Self, Problem> {
        // The body is optional if every field has a default.
        if request.body().is_end_stream()
            && let Ok(body) = serde_json::from_str("{}")
        {
            return Ok(Self(body));
        }
        match Json::from_request(request, state).await {
            Ok(Json(body)) => Ok(Self(body)),
            Err(rejection) => Err(body_problem(&rejection)),
        }
    }
}

fn body_problem(rejection: &JsonRejection) -> Problem {
    let kind = match rejection {
        JsonRejection::JsonDataError(_) => ProblemKind::InvalidBody,
        JsonRejection::MissingJsonContentType(_) => ProblemKind::UnsupportedMediaType,
        JsonRejection::BytesRejection(rejection) => return bytes_problem(rejection),
        _ => ProblemKind::MalformedBody,
    };
    Problem::new(kind, rejection.body_text())
}

fn bytes_problem(rejection: &BytesRejection) -> Problem {
    if rejection.status() == StatusCode::PAYLOAD_TOO_LARGE {
        let detail = format!("the request body exceeds {} MiB", BODY_BYTES_MAX >> 20);
        return Problem::new(ProblemKind::BodyTooLarge, detail);
    }
    Problem::new(ProblemKind::MalformedBody, rejection.body_text())
}

/// A body of any kind.
pub struct RawBody(pub Bytes);

impl<S: Send + Sync> FromRequest<S> for RawBody {
    type Rejection = Problem;

    async fn from_request(request: Request, state: &S) -> Result<Self, Problem> {
        Bytes::from_request(request, state).await.map(Self).map_err(|error| bytes_problem(&error))
    }
}

pub struct QueryParams<T>(pub T);

impl<T: DeserializeOwned, S: Send + Sync> FromRequestParts<S> for QueryParams<T> {
    type Rejection = Problem;

    async fn from_request_parts(parts: &mut Parts, state: &S) -> Result<Self, Problem> {
        match Query::from_request_parts(parts, state).await {
            Ok(Query(params)) => Ok(Self(params)),
            Err(rejection) => Err(Problem::new(ProblemKind::BadQuery, rejection.body_text())),
        }
    }
}

/// The validated app name in the path.
pub struct AppName(pub String);

impl<S: Send + Sync> FromRequestParts<S> for AppName {
    type Rejection = Problem;

    async fn from_request_parts(parts: &mut Parts, state: &S) -> Result<Self, Problem> {
        let Path(app) =
            Path::<String>::from_request_parts(parts, state).await.map_err(path_problem)?;
        check_name("app", &app, ProblemKind::AppNotFound)?;
        Ok(Self(app))
    }
}

/// The validated app and service names in the path.
pub struct ServiceName {
    pub app: String,
    pub service: String,
}

impl<S: Send + Sync> FromRequestParts<S> for ServiceName {
    type Rejection = Problem;

    async fn from_request_parts(parts: &mut Parts, state: &S) -> Result<Self, Problem> {
        let path = Path::<(String, String)>::from_request_parts(parts, state).await;
        let Path((app, service)) = path.map_err(path_problem)?;
        check_name("app", &app, ProblemKind::AppNotFound)?;
        check_name("service", &service, ProblemKind::ServiceNotFound)?;
        Ok(Self { app, service })
    }
}

/// Rejects an invalid name as not found, before it can become part of a key or a file path.
pub fn check_name(noun: &str, name: &str, kind: ProblemKind) -> Result<(), Problem> {
    if is_valid_name(name) {
        return Ok(());
    }
    Err(Problem::new(kind, format!("there is no {noun} {name:?}: the name is invalid")))
}

/// Returns whether `name` has only the characters of manifest names, which are safe in keys and
/// file paths.
pub fn is_valid_name(name: &str) -> bool {
    let is_allowed = |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit() || byte == b'-';
    (1..=63).contains(&name.len()) && name.bytes().all(is_allowed)
}

#[expect(clippy::needless_pass_by_value, reason = "used with map_err")]
pub fn path_problem(rejection: axum::extract::rejection::PathRejection) -> Problem {
    Problem::new(ProblemKind::EndpointNotFound, rejection.body_text())
}

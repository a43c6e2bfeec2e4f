//! The axum building blocks that the app API and the admin API share: problem documents, extractors, access checks,
//! response encoders and route tables.
//!
//! This crate is optimised and the admin API is not, so the encoders of large admin responses are here too.

mod author;
mod backup;
mod bulk;
mod extract;
mod front;
mod guard;
mod json;
mod ndjson;
#[cfg(feature = "schema")]
pub mod openapi;
mod problem;
mod router;
mod routes;
mod token;
mod wait;

pub use author::{as_user, author};
pub use backup::backup_response;
pub use bulk::{TelemetryJson, log_response};
pub use extract::{
    AppName, BODY_BYTES_MAX, JsonBody, QueryParams, RawBody, ServiceName, check_name,
    is_valid_name, path_problem,
};
pub use front::LocalFront;
pub use guard::{AccessPolicy, bearer_token, parse_bearer};
pub use json::{Json, json_response};
pub use ndjson::{LineSource, ndjson_response};
pub use problem::{Problem, ProblemKind};
pub use router::{guarded, with_defaults};
pub use token::AdminToken;
pub use wait::{WAIT_MAX, parse_wait};

//! The fallbacks and layers that all REST routers share.

use axum::Router;
use axum::extract::DefaultBodyLimit;
use axum::middleware::from_fn_with_state;
use http::{Method, Uri};

use crate::extract::BODY_BYTES_MAX;
use crate::guard::{self, AccessPolicy};
use crate::problem::{Problem, ProblemKind};

/// Limits request bodies, and responds to unknown paths and methods with problem documents.
pub fn with_defaults(routes: Router) -> Router {
    routes
        .fallback(no_such_endpoint)
        .method_not_allowed_fallback(no_such_method)
        .layer(DefaultBodyLimit::max(BODY_BYTES_MAX))
}

/// Applies [`with_defaults`], and rejects requests that violate `policy`.
pub fn guarded(routes: Router, policy: AccessPolicy) -> Router {
    // `with_state` builds the handlers once, instead of on each request.
    with_defaults(routes).layer(from_fn_with_state(policy, guard::check)).with_state(())
}

async fn no_such_endpoint(uri: Uri) -> Problem {
    Problem::new(ProblemKind::EndpointNotFound, format!("there is nothing at {}", uri.path()))
}

async fn no_such_method(method: Method, uri: Uri) -> Problem {
    Problem::new(ProblemKind::MethodNotAllowed, format!("{} does not support {method}", uri.path()))
}

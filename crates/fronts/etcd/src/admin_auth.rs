//! Authorizes requests to the admin API that shares etcd's port.
//!
//! That API manages the cluster and exposes all data. While authentication is enabled it is
//! restricted to root, because it would otherwise bypass every permission.

use http::header::{CONTENT_TYPE, WWW_AUTHENTICATE};
use http::{HeaderValue, Request, Response, StatusCode};
use http_body_util::Full;
use serde_json::json;
use synod_access::RequiredAccess;
use tonic::body::Body;
use tonic::metadata::MetadataMap;

use crate::Error;
use crate::call::CallContext;
use crate::caller::CallerInfo;

/// Extracts the credentials from a request's headers and connection.
pub(crate) fn caller<B>(request: &Request<B>) -> CallerInfo {
    let metadata = MetadataMap::from_headers(request.headers().clone());
    CallerInfo::new(metadata, request.extensions())
}

/// Checks that `caller` is an administrator, or returns the error response.
pub(crate) async fn authorize(
    ctx: &CallContext,
    caller: &CallerInfo,
) -> Result<(), Response<Body>> {
    let permit = ctx.auth.permit(caller, &|| RequiredAccess::Administer).await;
    permit.map(drop).map_err(|error| problem_response(error.into()))
}

/// Builds an RFC 9457 problem, the admin API's error format.
fn problem_response(error: Error) -> Response<Body> {
    let (status, name, title) = match error {
        Error::InvalidAuthToken | Error::UserEmpty => {
            (StatusCode::UNAUTHORIZED, "unauthorized", "Root's token or certificate is required")
        }
        Error::PermissionDenied => (StatusCode::FORBIDDEN, "forbidden", "Only root may do that"),
        _ => (StatusCode::SERVICE_UNAVAILABLE, "store-unreachable", "Failed to check permissions"),
    };
    let problem = json!({
        "type": format!("urn:synod:problem:{name}"),
        "title": title,
        "status": status.as_u16(),
        "detail": error.text(),
        "code": name,
    });
    let mut response = Response::new(Body::new(Full::from(problem.to_string())));
    *response.status_mut() = status;
    let headers = response.headers_mut();
    headers.insert(CONTENT_TYPE, HeaderValue::from_static("application/problem+json"));
    if status == StatusCode::UNAUTHORIZED {
        headers.insert(WWW_AUTHENTICATE, HeaderValue::from_static("Bearer"));
    }
    response
}

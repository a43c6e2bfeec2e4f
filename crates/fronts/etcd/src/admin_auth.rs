//! Who may use the API that shares the port with etcd's.
//!
//! It manages the cluster and hands out everything the members hold. So once there are users, it is
//! root's: otherwise it would lead around every permission.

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

/// Who asks, as the headers and the connection say.
pub(crate) fn caller<B>(request: &Request<B>) -> CallerInfo {
    let metadata = MetadataMap::from_headers(request.headers().clone());
    CallerInfo::new(metadata, request.extensions())
}

/// Permits a request, or answers it.
pub(crate) async fn authorize(
    ctx: &CallContext,
    caller: &CallerInfo,
) -> Result<(), Response<Body>> {
    let permit = ctx.auth.permit(caller, &|| RequiredAccess::Administer).await;
    permit.map(drop).map_err(|error| problem_response(error.into()))
}

/// A problem (RFC 9457), as the neighbour tells its own.
fn problem_response(error: Error) -> Response<Body> {
    let (status, name, title) = match error {
        Error::InvalidAuthToken | Error::UserEmpty => {
            (StatusCode::UNAUTHORIZED, "unauthorized", "A token or certificate of root is needed")
        }
        Error::PermissionDenied => (StatusCode::FORBIDDEN, "forbidden", "Only root may do that"),
        _ => (StatusCode::SERVICE_UNAVAILABLE, "store-unreachable", "Nobody can say who may"),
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

//! The headers and trailers in which the proxy reports its own errors.

use http::HeaderMap;
use http::header::{HeaderName, HeaderValue};

/// Marks a response that the gateway generated. Clients rely on it to know that a request was not sent.
pub(crate) const CAUSE_HEADER: &str = "x-synod-cause";
pub(crate) const X_SYNOD_CAUSE: HeaderName = HeaderName::from_static(CAUSE_HEADER);
pub(crate) const GRPC_STATUS: HeaderName = HeaderName::from_static("grpc-status");
pub(crate) const GRPC_MESSAGE: HeaderName = HeaderName::from_static("grpc-message");

/// Returns the trailers that end a truncated gRPC response. On status 14 (`UNAVAILABLE`), clients
/// discard the partial message and retry.
pub(crate) fn grpc_truncation_trailers() -> HeaderMap {
    let message = "the connection to the instance closed before the response was complete";
    HeaderMap::from_iter([
        (GRPC_STATUS, HeaderValue::from_static("14")),
        (GRPC_MESSAGE, HeaderValue::from_static(message)),
    ])
}

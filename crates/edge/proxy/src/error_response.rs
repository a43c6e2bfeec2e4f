//! Builds the proxy's own error responses, as RFC 9457 problem details or a gRPC status.

use bytes::Bytes;
use http::header::{ALLOW, CONNECTION, CONTENT_TYPE, HeaderValue, RETRY_AFTER};
use http::{Response, StatusCode};
use serde::Serialize;
use synod_routing::{ErrorCause, grpc_message, grpc_status};

use crate::error_headers::{GRPC_MESSAGE, GRPC_STATUS, X_SYNOD_CAUSE};
use crate::response_body::ResponseContent;

/// Replaces the error details for clients that are not local.
const REDACTED_DETAIL: &str = "the service's operator can see the reason with `synod ps`";
/// The same, for errors that the state of the instances does not explain.
const REDACTED_TRACE_DETAIL: &str =
    "the service's operator can see the reason by passing x-synod-trace to `synod why`";

/// An RFC 9457 body, extended with a machine-readable `cause`.
#[derive(Serialize)]
struct GatewayProblem<'a> {
    r#type: &'static str,
    title: &'static str,
    status: u16,
    detail: String,
    cause: &'static str,
    #[serde(skip_serializing_if = "Option::is_none")]
    service: Option<&'a str>,
    #[serde(skip_serializing_if = "<[_]>::is_empty")]
    instances: &'a [String],
}

#[derive(Clone, Debug, Default)]
pub(crate) struct ErrorResponseOptions {
    /// Set if the request is a gRPC call.
    pub(crate) grpc_content_type: Option<HeaderValue>,
    /// Whether the client may see details about instances.
    pub(crate) show_details: bool,
    /// Whether to close the HTTP/1 connection after this response.
    pub(crate) close_connection: bool,
}

pub(crate) fn error_response(
    cause: &ErrorCause,
    options: ErrorResponseOptions,
) -> Response<ResponseContent> {
    // Details about the request itself reveal nothing new to the client.
    let show_details = options.show_details
        || matches!(cause, ErrorCause::NoRoute { .. } | ErrorCause::BadRequest(_))
        || matches!(cause, ErrorCause::Rejected(_)) && cause.status() < 500;
    let mut response = match options.grpc_content_type {
        Some(media_type) => grpc_response(cause, media_type, show_details),
        None => problem_response(cause, show_details),
    };
    let headers = response.headers_mut();
    headers.insert(X_SYNOD_CAUSE, HeaderValue::from_static(cause.code()));
    if options.close_connection {
        headers.insert(CONNECTION, HeaderValue::from_static("close"));
    }
    response
}

/// Returns the bytes of an HTTP/1.1 response, for a connection that hyper does not serve.
pub(crate) fn closing_response(cause: &ErrorCause) -> Vec<u8> {
    let options = ErrorResponseOptions { close_connection: true, ..Default::default() };
    let (parts, ResponseContent::Local(Some(body))) = error_response(cause, options).into_parts()
    else {
        unreachable!("a problem has a body")
    };
    let mut bytes =
        format!("HTTP/1.1 {}\r\ncontent-length: {}\r\n", parts.status, body.len()).into_bytes();
    for (name, value) in &parts.headers {
        bytes.extend([name.as_str().as_bytes(), b": ", value.as_bytes(), b"\r\n"].concat());
    }
    [&bytes[..], b"\r\n", &body].concat()
}

/// Builds a gRPC Trailers-Only response, which carries the status in its headers.
fn grpc_response(
    cause: &ErrorCause,
    media_type: HeaderValue,
    show_details: bool,
) -> Response<ResponseContent> {
    let message =
        if show_details { grpc_message(&cause.to_string()) } else { cause.title().into() };
    let mut response = Response::new(ResponseContent::Local(None));
    let headers = response.headers_mut();
    headers.insert(CONTENT_TYPE, media_type);
    headers.insert(GRPC_STATUS, HeaderValue::from(u16::from(grpc_status(cause))));
    let message = HeaderValue::try_from(message).expect("the message is printable ASCII");
    headers.insert(GRPC_MESSAGE, message);
    response
}

fn problem_response(cause: &ErrorCause, show_details: bool) -> Response<ResponseContent> {
    let (service, instances) = match cause {
        ErrorCause::NoEndpoints { service, unready_reasons } => {
            (Some(service.as_str()), unready_reasons.as_slice())
        }
        ErrorCause::ConnectFailed { service, .. }
        | ErrorCause::Overloaded { service, .. }
        | ErrorCause::CircuitOpen { service }
        | ErrorCause::DeadlineExceeded { service, .. }
        | ErrorCause::Timeout { service, .. }
        | ErrorCause::UpstreamFailed { service, .. } => (Some(service.as_str()), [].as_slice()),
        ErrorCause::NoRoute { .. }
        | ErrorCause::BadRequest(_)
        | ErrorCause::PartFailed { .. }
        | ErrorCause::Rejected(_) => (None, [].as_slice()),
    };
    let problem = GatewayProblem {
        r#type: "about:blank",
        title: cause.title(),
        status: cause.status(),
        detail: match cause {
            _ if show_details => cause.to_string(),
            ErrorCause::PartFailed { .. } if cause.status() < 500 => cause.title().to_owned(),
            ErrorCause::PartFailed { .. } | ErrorCause::Rejected(_) => {
                REDACTED_TRACE_DETAIL.to_owned()
            }
            _ => REDACTED_DETAIL.to_owned(),
        },
        cause: cause.code(),
        service: service.filter(|_| show_details),
        instances: if show_details { instances } else { &[] },
    };
    let mut body = serde_json::to_vec(&problem).expect("strings and numbers serialize to JSON");
    body.push(b'\n');
    let mut response = Response::new(ResponseContent::Local(Some(Bytes::from(body))));
    *response.status_mut() = StatusCode::from_u16(cause.status()).expect("causes have valid codes");
    let headers = response.headers_mut();
    headers.insert(CONTENT_TYPE, HeaderValue::from_static("application/problem+json"));
    match cause.status() {
        405 => drop(headers.insert(
            ALLOW,
            HeaderValue::from_static("GET, HEAD, POST, PUT, PATCH, DELETE, OPTIONS, TRACE"),
        )),
        429 | 503 => drop(headers.insert(RETRY_AFTER, HeaderValue::from_static("1"))),
        _ => {}
    }
    response
}

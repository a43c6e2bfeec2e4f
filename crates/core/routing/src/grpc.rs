//! Reports proxy errors to gRPC clients.
//!
//! gRPC clients read `grpc-status` and `grpc-message`. Given only an HTTP status, their libraries
//! derive a gRPC status from it and the reason is lost.

use std::fmt::Write;

use crate::ErrorCause;

/// Returns whether this `Content-Type` is gRPC or gRPC-Web.
#[must_use]
pub fn is_grpc(media_type: &[u8]) -> bool {
    let grpc = b"application/grpc";
    let prefix = media_type.trim_ascii().get(..grpc.len());
    prefix.is_some_and(|prefix| prefix.eq_ignore_ascii_case(grpc))
}

/// Returns whether a response of this `Content-Type` carries its gRPC status in trailers. gRPC-Web
/// puts it in the body, because browsers cannot read trailers.
#[must_use]
pub fn has_grpc_trailers(media_type: &[u8]) -> bool {
    let web = b"application/grpc-web";
    let prefix = media_type.trim_ascii().get(..web.len());
    is_grpc(media_type) && !prefix.is_some_and(|prefix| prefix.eq_ignore_ascii_case(web))
}

/// Returns the `grpc-status` for `cause`. It is the one that gRPC libraries derive from the HTTP
/// status, so clients retry in the same cases. Deadlines and size limits have their own statuses.
#[must_use]
pub fn grpc_status(cause: &ErrorCause) -> u8 {
    const UNKNOWN: u8 = 2;
    const DEADLINE_EXCEEDED: u8 = 4;
    const PERMISSION_DENIED: u8 = 7;
    const RESOURCE_EXHAUSTED: u8 = 8;
    const UNIMPLEMENTED: u8 = 12;
    const INTERNAL: u8 = 13;
    const UNAVAILABLE: u8 = 14;
    const UNAUTHENTICATED: u8 = 16;
    match cause.status() {
        _ if matches!(cause, ErrorCause::DeadlineExceeded { .. }) => DEADLINE_EXCEEDED,
        400 => INTERNAL,
        401 => UNAUTHENTICATED,
        403 => PERMISSION_DENIED,
        404 => UNIMPLEMENTED,
        413 => RESOURCE_EXHAUSTED,
        429 | 502..=504 => UNAVAILABLE,
        _ => UNKNOWN,
    }
}

/// Percent-encodes `text` for the `grpc-message` header.
#[must_use]
pub fn grpc_message(text: &str) -> String {
    let mut message = String::with_capacity(text.len());
    for byte in text.bytes() {
        match byte {
            b'%' | ..b' ' | 0x7f.. => {
                write!(message, "%{byte:02X}").expect("writing to a String cannot fail");
            }
            _ => message.push(char::from(byte)),
        }
    }
    message
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::BadRequestError;

    #[test]
    fn grpc_web_has_no_trailers() {
        for (media_type, expected) in [
            ("application/grpc", true),
            ("Application/gRPC+proto", true),
            ("application/grpc-web-text", false),
            ("application/json", false),
        ] {
            assert_eq!(has_grpc_trailers(media_type.as_bytes()), expected, "{media_type}");
        }
    }

    #[test]
    fn maps_http_status_to_grpc_status() {
        let (host, path) = ("a".to_owned(), "/".to_owned());
        let no_endpoints =
            ErrorCause::NoEndpoints { service: "shop/stock".to_owned(), unready_reasons: vec![] };
        assert_eq!(grpc_status(&no_endpoints), 14);
        assert_eq!(grpc_status(&ErrorCause::NoRoute { host, path }), 12);
        assert_eq!(grpc_status(&BadRequestError::HostInvalid.into()), 13);
        assert_eq!(grpc_status(&BadRequestError::TooManyHeaders.into()), 2);
    }

    #[test]
    fn messages_are_escaped() {
        assert_eq!(grpc_message("50% of a\nb: ü~"), "50%25 of a%0Ab: %C3%BC~");
    }
}

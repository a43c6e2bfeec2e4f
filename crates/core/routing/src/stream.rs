//! Recognizes streaming messages, which may stay idle indefinitely.

use crate::is_grpc;

/// Returns whether a `Content-Type` or `Accept` value lists server-sent events or gRPC. gRPC
/// clients set their own deadlines.
#[must_use]
pub fn is_stream(media_types: &[u8]) -> bool {
    let mut media_types = media_types.split(|&byte| byte == b',');
    media_types.any(|media_type| is_event_stream(media_type) || is_grpc(media_type))
}

/// Returns whether a response never ends by itself and is safe to close at any time, because the
/// client reconnects. This holds for server-sent events fetched with GET. A stream that responds to
/// a POST, such as LLM output, is finite.
#[must_use]
pub fn is_endless(method: &str, content_type: &[u8]) -> bool {
    method == "GET" && is_event_stream(content_type)
}

fn is_event_stream(media_type: &[u8]) -> bool {
    let name = media_type.split(|&byte| byte == b';').next().unwrap_or_default();
    name.trim_ascii().eq_ignore_ascii_case(b"text/event-stream")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn recognizes_stream_media_types() {
        for (media_types, expected) in [
            ("text/event-stream", true),
            ("Text/Event-Stream; charset=utf-8", true),
            ("application/json, text/event-stream", true),
            ("application/grpc", true),
            ("application/grpc+proto", true),
            ("application/grpc-web-text", true),
            ("text/html,application/xhtml+xml,*/*;q=0.8", false),
            ("text/plain; x=text/event-stream", false),
            ("application/grp", false),
            ("", false),
        ] {
            assert_eq!(is_stream(media_types.as_bytes()), expected, "{media_types}");
        }
    }

    #[test]
    fn only_get_event_streams_are_endless() {
        for (method, content_type, expected) in [
            ("GET", "text/event-stream", true),
            ("GET", "text/event-stream;charset=utf-8", true),
            ("POST", "text/event-stream", false),
            ("GET", "application/grpc", false),
            ("GET", "text/html", false),
        ] {
            assert_eq!(
                is_endless(method, content_type.as_bytes()),
                expected,
                "{method} {content_type}"
            );
        }
    }
}

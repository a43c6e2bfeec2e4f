//! The fast path for publishing single events.
//!
//! Apps often publish events one by one at a high rate, and the HTTP library and router would cost
//! more than the rest of such a request. So every connection starts here, and falls back to the
//! router at the first request that is of another kind or fails. Publishing is idempotent, so the
//! router can safely repeat a failed request.

use std::io::Write;
use std::pin::{Pin, pin};
use std::time::SystemTime;

use bytes::{Buf, BytesMut};
use httparse::{EMPTY_HEADER, Request, Status};
use synod_agent::TokenRegistry;
use synod_caller::TraceOrigin;
use synod_events::CloudEvent;
use synod_rest::{BODY_BYTES_MAX, parse_bearer};
use synod_serve::ConnectionIo;
use synod_task::Tasks;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use super::batcher::PublishBatcher;
use super::publish;
use crate::scope::AppScope;
use crate::state::AppApi;

const HEADERS_MAX: usize = 32;
const HEAD_BYTES_MAX: usize = 16 << 10;
/// The buffer space that is reserved for each read.
const READ_BYTES: usize = 8 << 10;

/// Headers that the fast path may ignore. Any unknown header causes a fallback.
const IGNORED_HEADERS: [&str; 6] =
    ["accept", "accept-encoding", "accept-language", "baggage", "host", "user-agent"];

/// The head of a request that publishes one event as a JSON object.
#[derive(Debug, PartialEq)]
struct PublishHead<'a> {
    token: &'a [u8],
    trace: Option<TraceOrigin>,
    head_len: usize,
    body_len: usize,
}

#[derive(Debug, PartialEq)]
enum ParsedRequest<'a> {
    Incomplete,
    Other,
    Publish(PublishHead<'a>),
}

/// Serves publish requests until the client disconnects or the API's tasks are cancelled. Returns
/// the unprocessed input if the connection must fall back to the router.
pub(crate) async fn serve(
    io: &mut ConnectionIo,
    api: &AppApi,
    tokens: &TokenRegistry,
    batcher: &PublishBatcher,
    closing: &Tasks,
) -> Option<BytesMut> {
    let mut received = BytesMut::new();
    let mut response = Vec::new();
    let mut cancelled = pin!(api.tasks().cancelled());
    loop {
        let len = match parse(&received) {
            ParsedRequest::Other => return Some(received),
            ParsedRequest::Publish(head) if head.head_len + head.body_len <= received.len() => {
                let len = head.head_len + head.body_len;
                match publish(api, tokens, batcher, &head, &received[head.head_len..len]).await {
                    Some(published) => {
                        write_response(&mut response, &published, closing.is_cancelled());
                    }
                    None => return Some(received),
                }
                len
            }
            ParsedRequest::Incomplete | ParsedRequest::Publish(_) => {
                if !fill(io, &mut received, cancelled.as_mut()).await {
                    return None;
                }
                continue;
            }
        };
        received.advance(len);
        io.write_all(&response).await.ok()?;
    }
}

/// Reads more input. Returns false if the connection has closed, or is idle during shutdown.
async fn fill(
    io: &mut ConnectionIo,
    received: &mut BytesMut,
    cancelled: Pin<&mut impl Future<Output = ()>>,
) -> bool {
    received.reserve(READ_BYTES);
    let is_idle = received.is_empty();
    tokio::select! {
        biased;
        read = io.read_buf(received) => read.is_ok_and(|len| len > 0),
        () = cancelled, if is_idle => false,
    }
}

/// Returns the response body, or `None` on any error, which the router then reports.
async fn publish(
    api: &AppApi,
    tokens: &TokenRegistry,
    batcher: &PublishBatcher,
    head: &PublishHead<'_>,
    body: &[u8],
) -> Option<Vec<u8>> {
    let owner = tokens.owner(head.token)?;
    let event = CloudEvent::from_json(body).ok()?.with_trace(head.trace.as_ref());
    let scope = AppScope::for_app_token(api, &owner.app).await.ok()?;
    let published = publish::publish_one(api, batcher, &scope, &event).await.ok()?;
    let mut body = serde_json::to_vec(&published).ok()?;
    body.push(b'\n');
    Some(body)
}

fn write_response(response: &mut Vec<u8>, body: &[u8], is_last: bool) {
    response.clear();
    let date = httpdate::HttpDate::from(SystemTime::now());
    let close = if is_last { "connection: close\r\n" } else { "" };
    let written = write!(
        response,
        "HTTP/1.1 200 OK\r\ncontent-type: application/json\r\ncontent-length: {}\r\ndate: {date}\r\n{close}\r\n",
        body.len()
    );
    written.expect("writing to a Vec succeeds");
    response.extend_from_slice(body);
}

fn parse(received: &[u8]) -> ParsedRequest<'_> {
    let mut headers = [EMPTY_HEADER; HEADERS_MAX];
    let mut request = Request::new(&mut headers);
    match request.parse(received) {
        Ok(Status::Complete(len)) => {
            publish_head(&request, len).map_or(ParsedRequest::Other, ParsedRequest::Publish)
        }
        Ok(Status::Partial) if received.len() < HEAD_BYTES_MAX => ParsedRequest::Incomplete,
        _ => ParsedRequest::Other,
    }
}

fn publish_head<'a>(request: &Request<'_, 'a>, len: usize) -> Option<PublishHead<'a>> {
    if (request.method, request.path, request.version)
        != (Some("POST"), Some("/v1/events"), Some(1))
    {
        return None;
    }
    let (mut token, mut body_len, mut is_event) = (None, None, None);
    let (mut traceparent, mut tracestate) = (None, None);
    for header in &*request.headers {
        let name_is = |name: &str| header.name.eq_ignore_ascii_case(name);
        let value_is = |value: &str| header.value.eq_ignore_ascii_case(value.as_bytes());
        let is_supported = if name_is("authorization") {
            token.replace(parse_bearer(header.value)?).is_none()
        } else if name_is("content-length") {
            body_len.replace(parse_length(header.value)?).is_none()
        } else if name_is("content-type") {
            let is_json = value_is("application/cloudevents+json") || value_is("application/json");
            is_event.replace(is_json).is_none()
        } else if name_is("traceparent") {
            traceparent.replace(header.value).is_none()
        } else if name_is("tracestate") {
            tracestate.replace(header.value).is_none()
        } else {
            name_is("connection") && value_is("keep-alive")
                || IGNORED_HEADERS.into_iter().any(name_is)
        };
        if !is_supported {
            return None;
        }
    }
    let body_len = body_len.filter(|len| *len <= BODY_BYTES_MAX)?;
    let trace = traceparent.and_then(|parent| TraceOrigin::new(parent, tracestate));
    is_event?.then_some(PublishHead { token: token?, trace, head_len: len, body_len })
}

/// Parses `Content-Length`. Unlike `str::parse`, this rejects a sign.
fn parse_length(text: &[u8]) -> Option<usize> {
    let is_number = text.iter().all(u8::is_ascii_digit);
    std::str::from_utf8(text).ok().filter(|_| is_number)?.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn request(request_line: &str, headers: &[&str]) -> String {
        format!("{request_line}\r\n{}\r\n\r\n{{}}", headers.join("\r\n"))
    }

    const REQUEST_LINE: &str = "POST /v1/events HTTP/1.1";
    const CONTENT_TYPE: &str = "Content-Type: application/cloudevents+json";

    #[test]
    fn accepts_only_plain_single_event_requests() {
        let valid = ["Host: x", "authorization: bearer abc", CONTENT_TYPE, "content-length: 2"];
        let text = request(REQUEST_LINE, &valid);
        let head =
            PublishHead { token: b"abc", trace: None, head_len: text.len() - 2, body_len: 2 };
        assert_eq!(parse(text.as_bytes()), ParsedRequest::Publish(head));
        assert_eq!(parse(&text.as_bytes()[..40]), ParsedRequest::Incomplete);
        assert_eq!(parse(b""), ParsedRequest::Incomplete);

        for request_line in [
            "GET /v1/events HTTP/1.1",
            "POST /v1/events HTTP/1.0",
            "POST /v1/events?x=1 HTTP/1.1",
            "POST /v1/tx HTTP/1.1",
            "nonsense",
        ] {
            assert_eq!(
                parse(request(request_line, &valid).as_bytes()),
                ParsedRequest::Other,
                "{request_line}"
            );
        }
        for extra in [
            "Idempotency-Key: 7",
            "ce-id: 1",
            "Expect: 100-continue",
            "Transfer-Encoding: chunked",
            "Connection: close",
            "Content-Length: 2",
            "Authorization: Bearer other",
        ] {
            let headers = [&valid[..], &[extra]].concat();
            assert_eq!(
                parse(request(REQUEST_LINE, &headers).as_bytes()),
                ParsedRequest::Other,
                "{extra}"
            );
        }
        for (index, other) in [
            (1, "authorization: basic abc"),
            (2, "Content-Type: application/cloudevents-batch+json"),
            (3, "content-length: +2"),
            (3, "content-length: 9999999999"),
        ] {
            let mut headers = valid;
            headers[index] = other;
            assert_eq!(
                parse(request(REQUEST_LINE, &headers).as_bytes()),
                ParsedRequest::Other,
                "{other}"
            );
        }
        for missing in 1..valid.len() {
            let mut headers = valid.to_vec();
            headers.remove(missing);
            assert_eq!(
                parse(request(REQUEST_LINE, &headers).as_bytes()),
                ParsedRequest::Other,
                "{missing}"
            );
        }
    }
}

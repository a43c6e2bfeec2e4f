//! The short way of an event.
//!
//! Programs publish their events one by one, as often as they can. An HTTP library and the routes behind it cost more for
//! such a request than all the rest. So each connection begins here; with the first request that is another one, or that
//! fails, it goes on in the usual way. An event that is published twice is there once, so nothing is done twice then.

use std::io::Write;
use std::pin::{Pin, pin};
use std::time::SystemTime;

use bytes::{Buf, BytesMut};
use httparse::{EMPTY_HEADER, Request, Status};
use synod_agent::TokenRegistry;
use synod_events::CloudEvent;
use synod_rest::{BODY_BYTES_MAX, token_of};
use synod_serve::ConnectionIo;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use super::groups::Groups;
use super::publish;
use crate::state::AppApi;
use crate::whose::Whose;

const HEADERS_MAX: usize = 32;
const HEAD_BYTES_MAX: usize = 16 << 10;
/// What is read at a time, if that much is there.
const READ_BYTES: usize = 8 << 10;

/// Headers that change nothing here. Any other sends the request the usual way.
const IGNORED: [&str; 8] = [
    "accept",
    "accept-encoding",
    "accept-language",
    "baggage",
    "host",
    "traceparent",
    "tracestate",
    "user-agent",
];

/// The head of a request that publishes one event as a JSON object.
#[derive(Debug, PartialEq)]
struct Head<'a> {
    token: &'a [u8],
    len: usize,
    body_len: usize,
}

#[derive(Debug, PartialEq)]
enum Parsed<'a> {
    Incomplete,
    Other,
    Publish(Head<'a>),
}

/// Publishes what a program sends until it hangs up, or until the API's tasks are cancelled. Returns what was received
/// and not answered when that needs the usual way.
pub(crate) async fn serve(
    io: &mut ConnectionIo,
    api: &AppApi,
    passes: &TokenRegistry,
    groups: &Groups,
) -> Option<BytesMut> {
    let mut received = BytesMut::new();
    let mut answer = Vec::new();
    let mut cancelled = pin!(api.tasks().cancelled());
    loop {
        let len = match parse(&received) {
            Parsed::Other => return Some(received),
            Parsed::Publish(head) if head.len + head.body_len <= received.len() => {
                let len = head.len + head.body_len;
                match publish(api, passes, groups, head.token, &received[head.len..len]).await {
                    Some(published) => write(&mut answer, &published, api.tasks().is_cancelled()),
                    None => return Some(received),
                }
                len
            }
            Parsed::Incomplete | Parsed::Publish(_) => {
                if !fill(io, &mut received, cancelled.as_mut()).await {
                    return None;
                }
                continue;
            }
        };
        received.advance(len);
        io.write_all(&answer).await.ok()?;
    }
}

/// Reads on. Returns false when nothing more comes, or is waited for.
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

/// The answer's body; `None` when the usual way has to say what is wrong.
async fn publish(
    api: &AppApi,
    passes: &TokenRegistry,
    groups: &Groups,
    token: &[u8],
    body: &[u8],
) -> Option<Vec<u8>> {
    let holder = passes.owner(token)?;
    let event = CloudEvent::from_json(body).ok()?;
    let whose = Whose::program(api, &holder.app).await.ok()?;
    let published = publish::publish_one(api, groups, &whose, &event).await.ok()?;
    let mut body = serde_json::to_vec(&published).ok()?;
    body.push(b'\n');
    Some(body)
}

fn write(answer: &mut Vec<u8>, body: &[u8], is_last: bool) {
    answer.clear();
    let date = httpdate::HttpDate::from(SystemTime::now());
    let close = if is_last { "connection: close\r\n" } else { "" };
    let written = write!(
        answer,
        "HTTP/1.1 200 OK\r\ncontent-type: application/json\r\ncontent-length: {}\r\ndate: {date}\r\n{close}\r\n",
        body.len()
    );
    written.expect("memory takes it");
    answer.extend_from_slice(body);
}

fn parse(received: &[u8]) -> Parsed<'_> {
    let mut headers = [EMPTY_HEADER; HEADERS_MAX];
    let mut request = Request::new(&mut headers);
    match request.parse(received) {
        Ok(Status::Complete(len)) => head(&request, len).map_or(Parsed::Other, Parsed::Publish),
        Ok(Status::Partial) if received.len() < HEAD_BYTES_MAX => Parsed::Incomplete,
        _ => Parsed::Other,
    }
}

fn head<'a>(request: &Request<'_, 'a>, len: usize) -> Option<Head<'a>> {
    if (request.method, request.path, request.version)
        != (Some("POST"), Some("/v1/events"), Some(1))
    {
        return None;
    }
    let (mut token, mut body_len, mut is_event) = (None, None, None);
    for header in &*request.headers {
        let is = |name: &str| header.name.eq_ignore_ascii_case(name);
        let has = |value: &str| header.value.eq_ignore_ascii_case(value.as_bytes());
        let is_first = if is("authorization") {
            token.replace(token_of(header.value)?).is_none()
        } else if is("content-length") {
            body_len.replace(length(header.value)?).is_none()
        } else if is("content-type") {
            let is_json = has("application/cloudevents+json") || has("application/json");
            is_event.replace(is_json).is_none()
        } else {
            is("connection") && has("keep-alive") || IGNORED.into_iter().any(is)
        };
        if !is_first {
            return None;
        }
    }
    let body_len = body_len.filter(|len| *len <= BODY_BYTES_MAX)?;
    is_event?.then_some(Head { token: token?, len, body_len })
}

/// Digits only: a sign is none.
fn length(text: &[u8]) -> Option<usize> {
    let is_number = text.iter().all(u8::is_ascii_digit);
    std::str::from_utf8(text).ok().filter(|_| is_number)?.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn request(first: &str, headers: &[&str]) -> String {
        format!("{first}\r\n{}\r\n\r\n{{}}", headers.join("\r\n"))
    }

    const FIRST: &str = "POST /v1/events HTTP/1.1";
    const TYPE: &str = "Content-Type: application/cloudevents+json";

    #[test]
    fn only_single_events_take_the_short_way() {
        let usual = ["Host: x", "authorization: bearer abc", TYPE, "content-length: 2"];
        let text = request(FIRST, &usual);
        let head = Head { token: b"abc", len: text.len() - 2, body_len: 2 };
        assert_eq!(parse(text.as_bytes()), Parsed::Publish(head));
        assert_eq!(parse(&text.as_bytes()[..40]), Parsed::Incomplete);
        assert_eq!(parse(b""), Parsed::Incomplete);

        for first in [
            "GET /v1/events HTTP/1.1",
            "POST /v1/events HTTP/1.0",
            "POST /v1/events?x=1 HTTP/1.1",
            "POST /v1/tx HTTP/1.1",
            "nonsense",
        ] {
            assert_eq!(parse(request(first, &usual).as_bytes()), Parsed::Other, "{first}");
        }
        for more in [
            "Idempotency-Key: 7",
            "ce-id: 1",
            "Expect: 100-continue",
            "Transfer-Encoding: chunked",
            "Connection: close",
            "Content-Length: 2",
            "Authorization: Bearer other",
        ] {
            let headers = [&usual[..], &[more]].concat();
            assert_eq!(parse(request(FIRST, &headers).as_bytes()), Parsed::Other, "{more}");
        }
        for (at, other) in [
            (1, "authorization: basic abc"),
            (2, "Content-Type: application/cloudevents-batch+json"),
            (3, "content-length: +2"),
            (3, "content-length: 9999999999"),
        ] {
            let mut headers = usual;
            headers[at] = other;
            assert_eq!(parse(request(FIRST, &headers).as_bytes()), Parsed::Other, "{other}");
        }
        for missing in 1..usual.len() {
            let mut headers = usual.to_vec();
            headers.remove(missing);
            assert_eq!(parse(request(FIRST, &headers).as_bytes()), Parsed::Other, "{missing}");
        }
    }
}

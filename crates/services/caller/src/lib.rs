//! An HTTP client for calls to the services of apps.
//!
//! Requests go to a service's stable address, so the gateway balances them and holds them while the
//! only instance is replaced. The outcome distinguishes requests that reached no instance from
//! those that may have taken effect.

mod span;
mod trace_origin;
mod tracer;

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use bytes::Bytes;
use http::header::{CONTENT_LENGTH, HeaderMap, HeaderName, HeaderValue, LOCATION, RETRY_AFTER};
use http::{Method, Request, Response, Uri};
use hyper::body::Incoming;
use synod_http_client::{ClientBody, ConnectionPool, ReadBodyError, SendError, read_body};
use synod_spec::Listener;
use synod_sys::clock::unix_time;
use synod_task::BoxFuture;

pub use span::{CallSpan, SpanAttributes, SpanDescription, SpanValue};
pub use trace_origin::{AttemptTrace, TraceOrigin};
pub use tracer::{CallTracer, TracedCall};

/// The time for which the gateway may hold a request while no instance is ready. Defaults to half
/// of the call's timeout, so that the gateway reports the service as unavailable before the call
/// times out with an unknown outcome.
pub const HOLD_MS_HEADER: HeaderName = HeaderName::from_static("synod-hold-ms");

/// The values of `x-synod-cause` that mean that no instance has seen the request. `no_route` occurs
/// on an open connection to a service that was just removed.
const UNAVAILABLE_CAUSES: [&[u8]; 5] =
    [b"circuit_open", b"connect_failed", b"no_endpoints", b"no_route", b"overloaded"];
const SUMMARY_CHARS_MAX: usize = 200;
/// The time after which an unused connection is closed.
const IDLE_TIMEOUT: Duration = Duration::from_secs(30);

/// Returns the stable address of a service's port in an app, or `None` if it has none yet.
pub type AddressResolver = Arc<dyn Fn(&str, &Listener) -> Option<SocketAddr> + Send + Sync>;

/// Has the named node send a request to one of its local addresses.
pub type NodeSender = Arc<
    dyn Fn(&str, Request<ClientBody>) -> BoxFuture<'static, Result<Response<Incoming>, SendError>>
        + Send
        + Sync,
>;

/// Returns the proof that a request is from an identity of the mesh.
pub type CallerProver = Arc<dyn Fn(&str) -> String + Send + Sync>;

/// Calls services. Clones share a connection pool.
#[derive(Clone)]
pub struct ServiceClient {
    pool: ConnectionPool,
    resolver: AddressResolver,
    tracer: CallTracer,
    node_sender: Option<NodeSender>,
    node: Option<Arc<str>>,
    /// With the header that carries the proof.
    prover: Option<(HeaderName, CallerProver)>,
}

#[derive(Clone, Debug)]
pub struct ServiceRequest {
    /// The caller's name in its app, such as `saga.checkout`.
    pub caller: String,
    /// The headers, without `Content-Length`.
    pub headers: HeaderMap,
    pub body: Bytes,
    /// The timeout of the whole call, including the response body.
    pub timeout: Duration,
    /// The size limit of the response body in bytes. A longer body closes the connection.
    pub response_bytes_max: usize,
    /// Set if the call belongs to a trace.
    pub trace: Option<Box<TracedCall>>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum CallOutcome {
    /// The request reached no instance.
    Unavailable { reason: String },
    Response {
        status: u16,
        /// The delay from the `Retry-After` header.
        retry_after: Option<Duration>,
        /// The `Location` header.
        location: Option<String>,
        body: CallBody,
    },
    /// The call failed without a response. The request may have taken effect.
    ConnectionFailed { reason: String },
    /// No response arrived in time. The request may have taken effect.
    TimedOut { reason: String },
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum CallBody {
    /// The connection closed before the end of the body.
    Incomplete,
    /// The body exceeds `response_bytes_max`.
    TooLong,
    Complete(Bytes),
}

impl ServiceClient {
    #[must_use]
    pub fn new(resolver: AddressResolver) -> Self {
        Self {
            pool: ConnectionPool::new(IDLE_TIMEOUT),
            resolver,
            tracer: CallTracer::default(),
            node_sender: None,
            node: None,
            prover: None,
        }
    }

    #[must_use]
    pub fn with_tracer(self, tracer: CallTracer) -> Self {
        Self { tracer, ..self }
    }

    #[must_use]
    pub fn with_node_sender(self, node_sender: Option<NodeSender>) -> Self {
        Self { node_sender, ..self }
    }

    #[must_use]
    pub fn with_proof(self, header: &'static str, prover: CallerProver) -> Self {
        Self { prover: Some((HeaderName::from_static(header), prover)), ..self }
    }

    /// Adds the proof that a request to a stable address is from `caller`, such as `saga.checkout`.
    /// The gateway removes it.
    pub fn identify(&self, app: &str, caller: &str, headers: &mut HeaderMap) {
        if let Some((name, prove)) = &self.prover
            && let Ok(proof) = prove(&format!("{app}/{caller}")).try_into()
        {
            headers.insert(name, proof);
        }
    }

    /// Returns a client for addresses on `node`, which it reaches through the [`NodeSender`].
    #[must_use]
    pub fn on_node(&self, node: &str) -> Self {
        Self { node: Some(node.into()), ..self.clone() }
    }

    /// Returns the stable address of a service's port.
    #[must_use]
    pub fn address(&self, app: &str, to: &Listener) -> Option<SocketAddr> {
        (self.resolver)(app, to)
    }

    /// Sends a POST request to the path of `to` at `address`.
    pub async fn post(
        &self,
        address: Option<SocketAddr>,
        to: &Listener,
        mut call: ServiceRequest,
    ) -> CallOutcome {
        let trace = call.trace.take();
        let span = trace.map(|trace| self.tracer.start(*trace, unix_time(), &mut call.headers));
        let outcome = self.post_with_timeout(address, to, call).await;
        if let Some(span) = span {
            self.tracer.finish(span, to, &outcome);
        }
        outcome
    }

    async fn post_with_timeout(
        &self,
        address: Option<SocketAddr>,
        to: &Listener,
        call: ServiceRequest,
    ) -> CallOutcome {
        let Some(address) = address else {
            return CallOutcome::Unavailable {
                reason: format!("{} has no address yet", to.service),
            };
        };
        let (timeout, response_bytes_max) = (call.timeout, call.response_bytes_max);
        let request = match build_request(address, to, call) {
            Ok(request) => request,
            Err(error) => {
                return CallOutcome::ConnectionFailed { reason: format!("{:?}: {error}", to.path) };
            }
        };
        let response = self.send(request, to, response_bytes_max);
        tokio::time::timeout(timeout, response).await.unwrap_or_else(|_| {
            let reason = format!("no response within {}", humantime::format_duration(timeout));
            CallOutcome::TimedOut { reason }
        })
    }

    async fn send(
        &self,
        request: Request<ClientBody>,
        to: &Listener,
        response_bytes_max: usize,
    ) -> CallOutcome {
        let response = match (&self.node_sender, &self.node) {
            (Some(send), Some(node)) => send(node, request),
            _ => self.pool.send(request),
        };
        let response = match response.await {
            Ok(response) => response,
            // The gateway is temporarily unreachable.
            Err(SendError::NotSent { reason }) => return CallOutcome::Unavailable { reason },
            Err(SendError::MaybeSent { reason }) => {
                return CallOutcome::ConnectionFailed { reason };
            }
        };
        let status = response.status().as_u16();
        let cause = response.headers().get("x-synod-cause").map(HeaderValue::as_bytes);
        let is_unavailable = cause.is_some_and(|cause| UNAVAILABLE_CAUSES.contains(&cause));
        let is_denied = cause == Some(b"mesh_denied");
        let retry_after = retry_after(response.headers(), SystemTime::now());
        let location = response.headers().get(LOCATION);
        let location = location.map(|to| String::from_utf8_lossy(to.as_bytes()).into_owned());
        // Read the whole body, so that the connection can be reused.
        let body = match read_body(response.into_body(), response_bytes_max).await {
            Ok(body) => CallBody::Complete(body),
            Err(ReadBodyError::TooLong) => CallBody::TooLong,
            Err(ReadBodyError::Connection(_)) => CallBody::Incomplete,
        };
        if is_denied {
            return CallOutcome::Unavailable { reason: summarize(body.bytes()) };
        }
        if is_unavailable {
            return CallOutcome::Unavailable {
                reason: format!("no instance of {} is ready", to.service),
            };
        }
        CallOutcome::Response { status, retry_after, location, body }
    }
}

impl CallBody {
    /// Returns the body, or an empty slice if it is incomplete or too long.
    #[must_use]
    pub fn bytes(&self) -> &[u8] {
        match self {
            Self::Incomplete | Self::TooLong => &[],
            Self::Complete(bytes) => bytes,
        }
    }

    /// Summarizes the body for users, with a hint if `status` suggests a missing route.
    #[must_use]
    pub fn summary(&self, status: u16, to: &Listener) -> String {
        let text = summarize(self.bytes());
        if !matches!(status, 404 | 405 | 501) {
            return text;
        }
        format!("does {} accept POST {}? {text}", to.service, to.path).trim_end().to_owned()
    }
}

fn build_request(
    address: SocketAddr,
    to: &Listener,
    ServiceRequest { headers, body, timeout, .. }: ServiceRequest,
) -> Result<Request<ClientBody>, http::Error> {
    let uri = Uri::try_from(format!("http://{address}{}", to.path))?;
    let len = body.len();
    let mut request = Request::new(ClientBody::Full(body));
    (*request.method_mut(), *request.uri_mut()) = (Method::POST, uri);
    *request.headers_mut() = headers;
    // Set the length even for an empty body, because simple servers rely on it.
    request.headers_mut().insert(CONTENT_LENGTH, HeaderValue::from(len));
    let hold_ms = u64::try_from(timeout.as_millis() / 2).unwrap_or(u64::MAX);
    request.headers_mut().entry(HOLD_MS_HEADER).or_insert_with(|| hold_ms.into());
    Ok(request)
}

/// Returns the `detail` of a problem document (RFC 9457), the title of an HTML page, or else the
/// start of the body.
fn summarize(body: &[u8]) -> String {
    let problem = serde_json::from_slice::<serde_json::Value>(body).ok();
    let detail = problem.as_ref().and_then(|problem| problem["detail"].as_str());
    let text = detail.map_or_else(|| String::from_utf8_lossy(body), Into::into);
    let title = text.split_once("<title>").and_then(|(_, rest)| rest.split_once("</title>"));
    let words: Vec<_> = title.map_or(&*text, |(title, _)| title).split_whitespace().collect();
    words.join(" ").chars().take(SUMMARY_CHARS_MAX).collect()
}

/// Parses `Retry-After`, which holds seconds or a date (RFC 9110 §10.2.3).
fn retry_after(headers: &HeaderMap, now: SystemTime) -> Option<Duration> {
    let text = headers.get(RETRY_AFTER)?.to_str().ok()?.trim();
    if let Ok(seconds) = text.parse() {
        return Some(Duration::from_secs(seconds));
    }
    httpdate::parse_http_date(text).ok()?.duration_since(now).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn treats_gateway_404_as_unavailable() {
        use tokio::io::{AsyncReadExt, AsyncWriteExt};
        for (header, is_unavailable) in [("x-synod-cause: no_route\r\n", true), ("", false)] {
            let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
            let respond = async {
                let (mut stream, _) = listener.accept().await.unwrap();
                stream.read_u8().await.unwrap();
                let response = format!("HTTP/1.1 404 \r\n{header}content-length: 0\r\n\r\n");
                stream.write_all(response.as_bytes()).await.unwrap();
                stream
            };
            let to = Listener { service: "pay".into(), port: "http".into(), path: "/".into() };
            let (headers, body, timeout) =
                (HeaderMap::new(), Bytes::new(), Duration::from_secs(60));
            let client = ServiceClient::new(Arc::new(|_, _| None));
            let call = ServiceRequest {
                caller: String::new(),
                headers,
                body,
                timeout,
                response_bytes_max: 1,
                trace: None,
            };
            let (outcome, _stream) =
                tokio::join!(client.post(listener.local_addr().ok(), &to, call), respond);
            assert_eq!(
                matches!(outcome, CallOutcome::Unavailable { .. }),
                is_unavailable,
                "{outcome:?}"
            );
        }
    }

    #[test]
    fn summarizes_response_bodies() {
        assert_eq!(summarize(br#" {"title":"no","detail":"no such order"}"#), "no such order");
        assert_eq!(summarize(br#"{"error":7}"#), r#"{"error":7}"#);
        let page = b"<!doctype html>\n<title>404 Not\nFound</title>\n<h1>Not Found</h1>";
        assert_eq!(summarize(page), "404 Not Found");
        assert_eq!(summarize("ä".repeat(999).as_bytes()).chars().count(), SUMMARY_CHARS_MAX);
    }

    #[test]
    fn parses_retry_after_seconds_and_dates() {
        let check = |text, expected| {
            let headers = HeaderMap::from_iter([(RETRY_AFTER, HeaderValue::from_static(text))]);
            let now = SystemTime::UNIX_EPOCH + Duration::from_secs(784_111_770);
            assert_eq!(retry_after(&headers, now), expected, "{text}");
        };
        check("120", Some(Duration::from_secs(120)));
        check("Sun, 06 Nov 1994 08:49:37 GMT", Some(Duration::from_secs(7)));
        check("Sun, 06 Nov 1994 08:49:00 GMT", None);
        check("soon", None);
    }
}

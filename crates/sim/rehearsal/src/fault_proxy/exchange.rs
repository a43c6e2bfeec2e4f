//! Forwards one call through the proxy and applies its fault.

use std::error::Error;
use std::fmt;
use std::time::Duration;

use bytes::Bytes;
use http::header::{CONNECTION, EXPECT, HOST, HeaderValue, LOCATION, TRANSFER_ENCODING, UPGRADE};
use http::request::Parts;
use http::{HeaderMap, Request, Response, StatusCode};
use http_body::Body;
use http_body_util::{BodyExt, Either, Full};
use hyper::body::Incoming;
use hyper_util::rt::TokioIo;
use synod_http_client::{ClientBody, HttpConnection, read_body};
use synod_task::TaskKind;
use tokio::net::TcpStream;
use tokio::time::{Instant, sleep, timeout};
use xxhash_rust::xxh3::xxh3_64;

use crate::call::excerpt;
use crate::idempotency::ResponseSummary;
use crate::{
    CallEdge, CallFault, CallerKind, EdgeUpstream, FaultProxy, KillTarget, RecordedCall,
    RecordedResponse, trace,
};

const UPSTREAM_TASK: TaskKind = TaskKind::transient("rehearsal-upstream");
const TUNNEL_TASK: TaskKind = TaskKind::transient("rehearsal-tunnel");

/// Longer bodies are streamed, without faults.
const BODY_LEN_MAX: u64 = 1 << 20;

/// Duration of a delay fault; shorter than typical client timeouts.
const DELAY: Duration = Duration::from_millis(700);

/// Timeout for reading a whole response during a fault that withholds or repeats it.
const BUFFER_TIMEOUT: Duration = Duration::from_secs(30);

/// Time for which calls from the load generator and from Synod are retried while the callee has no
/// ready instance.
const UNAVAILABLE_TIMEOUT: Duration = Duration::from_secs(15);
const RETRY_DELAY: Duration = Duration::from_millis(50);

/// Marks responses that the gateway generated itself.
const CAUSE_HEADER: &str = "x-synod-cause";

type ExchangeBody = Either<Full<Bytes>, Incoming>;

/// Closes the caller's connection without a response.
#[derive(Debug)]
pub(crate) struct NoResponseError;

impl fmt::Display for NoResponseError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("the call got no response")
    }
}

impl Error for NoResponseError {}

/// Handles one call on an edge.
pub(crate) struct CallExchange<'a> {
    proxy: &'a FaultProxy,
    edge: &'a CallEdge,
}

/// A request with a buffered body, so that it can be sent repeatedly.
struct BufferedCall {
    head: Parts,
    body: Bytes,
    upstream: EdgeUpstream,
    index: usize,
    /// The hash that a request shares with its retries. Set only for state-changing HTTP methods
    /// with an idempotency key.
    identity: Option<u64>,
}

struct FullResponse {
    head: http::response::Parts,
    body: Bytes,
}

impl<'a> CallExchange<'a> {
    pub(crate) fn new(proxy: &'a FaultProxy, edge: &'a CallEdge) -> Self {
        Self { proxy, edge }
    }

    pub(crate) async fn handle(
        self,
        request: Request<Incoming>,
    ) -> Result<Response<ExchangeBody>, NoResponseError> {
        let mut request = request;
        if request.headers().get(UPGRADE).is_some_and(|to| to == "h2c") {
            // Decline the optional h2c upgrade. Some clients offer it on every call, and upgrade
            // requests get no faults.
            request.headers_mut().remove(UPGRADE);
        }
        let upstream = self.proxy.upstream(&self.edge.target).await.ok_or(NoResponseError)?;
        let is_short = request.body().size_hint().exact().is_some_and(|len| len <= BODY_LEN_MAX);
        if request.headers().contains_key(UPGRADE) || !is_short {
            return self.tunnel(&upstream, request).await;
        }
        let (mut head, body) = request.into_parts();
        let body = body.collect().await.map_err(|_| NoResponseError)?.to_bytes();
        let Some((index, identity, fault)) = self.record_call(&mut head, &body) else {
            let response =
                self.send(&upstream, Request::from_parts(head, ClientBody::Full(body))).await?;
            return Ok(response.map(Either::Right));
        };
        self.apply_fault(fault, &BufferedCall { head, body, upstream, index, identity }).await
    }

    /// Records the call and returns its index, identity and fault, or `None` if the proxy is not
    /// recording.
    fn record_call(
        &self,
        head: &mut Parts,
        body: &Bytes,
    ) -> Option<(usize, Option<u64>, Option<CallFault>)> {
        // An event's CloudEvents id acts as its idempotency key, because a redelivery keeps it.
        let key = head.headers.get("idempotency-key").or_else(|| head.headers.get("ce-id"));
        let key = key.map(|key| String::from_utf8_lossy(key.as_bytes()));
        let path = head.uri.path_and_query().map_or("/", |path| path.as_str());
        let CallEdge { from, to, .. } = self.edge;
        let mut identity = format!("{from}\n{to} {} {path}\n", head.method).into_bytes();
        identity.extend(key.as_ref().map_or(&body[..], |key| key.as_bytes()));
        let identity = xxh3_64(&identity);
        let request = crate::PendingCall {
            caller: self.edge.caller,
            from: &self.edge.from,
            to: &self.edge.to,
            method: &head.method,
            identity,
            has_key: key.is_some(),
        };
        let call = RecordedCall {
            from: self.edge.from.clone(),
            to: self.edge.to.clone(),
            nth: 0,
            method: head.method.to_string(),
            path: path.to_owned(),
            key: key.as_deref().map(str::to_owned),
            body: excerpt(body),
            fault: None,
            responses: Vec::new(),
            trace: trace::from_headers(&head.headers),
            difference: None,
        };
        let has_trace = call.trace.is_some();
        let expects_idempotency = key.is_some() && !head.method.is_safe();
        let (index, nth, fault) = self.proxy.record_call(&request, call)?;
        if !has_trace {
            let trace_id = trace::start(&mut head.headers, [from, to], nth);
            self.proxy.record_trace(index, trace_id);
        }
        Some((index, expects_idempotency.then_some(identity), fault))
    }

    async fn apply_fault(
        &self,
        fault: Option<CallFault>,
        call: &BufferedCall,
    ) -> Result<Response<ExchangeBody>, NoResponseError> {
        match fault {
            None => return self.forward(call).await,
            Some(CallFault::Cut) => return Err(NoResponseError),
            Some(CallFault::Delay) => {
                sleep(DELAY).await;
                return self.forward(call).await;
            }
            Some(CallFault::KillDaemon) => {
                return self.kill_then_forward(KillTarget::Daemon, call).await;
            }
            Some(CallFault::KillDataPlane) => {
                return self.kill_then_forward(KillTarget::DataPlane, call).await;
            }
            Some(CallFault::KillMember) => {
                return self.kill_then_forward(KillTarget::Member, call).await;
            }
            Some(
                CallFault::KillCalled
                | CallFault::KillCaller
                | CallFault::LoseResponse
                | CallFault::SendTwice,
            ) => {}
        }
        let first = self.send_and_buffer(call).await;
        let kill = async |name: &String| self.proxy.kill(KillTarget::Instance(name.clone())).await;
        match fault {
            Some(CallFault::SendTwice) => {
                let first = first?;
                // The second response is only recorded and compared.
                let _ = self.send_and_buffer(call).await;
                return Ok(first.into());
            }
            Some(CallFault::KillCalled) => kill(&self.edge.to).await,
            Some(CallFault::KillCaller) => kill(&self.edge.from).await,
            _ => {}
        }
        // The load generator is not under test, so it still gets its response.
        if self.edge.caller == CallerKind::Load {
            first.map(Into::into)
        } else {
            Err(NoResponseError)
        }
    }

    async fn kill_then_forward(
        &self,
        victim: KillTarget,
        call: &BufferedCall,
    ) -> Result<Response<ExchangeBody>, NoResponseError> {
        self.proxy.kill(victim).await;
        self.forward(call).await
    }

    /// Forwards the call. Streams the response if its length is large or unknown.
    async fn forward(
        &self,
        call: &BufferedCall,
    ) -> Result<Response<ExchangeBody>, NoResponseError> {
        let response = self.send_with_retry(call).await?;
        if response.body().size_hint().exact().is_none_or(|len| len > BODY_LEN_MAX) {
            let status = response.status().as_u16();
            self.proxy
                .record_response(call.index, RecordedResponse { status, body: "…".to_owned() });
            return Ok(response.map(Either::Right));
        }
        self.read_response(call, response).await.map(Into::into)
    }

    /// Sends the call and buffers its response.
    async fn send_and_buffer(&self, call: &BufferedCall) -> Result<FullResponse, NoResponseError> {
        let buffered = async { self.read_response(call, self.send_with_retry(call).await?).await };
        timeout(BUFFER_TIMEOUT, buffered).await.map_err(|_| NoResponseError)?
    }

    async fn read_response(
        &self,
        call: &BufferedCall,
        response: Response<Incoming>,
    ) -> Result<FullResponse, NoResponseError> {
        let (mut head, body) = response.into_parts();
        let limit = usize::try_from(BODY_LEN_MAX).expect("limit fits usize");
        let body = read_body(body, limit).await.map_err(|_| NoResponseError)?;
        let response = RecordedResponse { status: head.status.as_u16(), body: excerpt(&body) };
        self.proxy.record_response(call.index, response);
        if let Some(identity) = call.identity {
            let location = head.headers.get(LOCATION);
            let location = location.map(|to| String::from_utf8_lossy(to.as_bytes()).into_owned());
            let is_saga_call =
                self.edge.caller == CallerKind::Synod && !call.head.headers.contains_key("ce-id");
            let summary =
                ResponseSummary { status: head.status, location, body: body.clone(), is_saga_call };
            self.proxy.compare_with_first_response(call.index, identity, summary);
        }
        // The buffered body has a known length, even if it arrived chunked.
        head.headers.remove(TRANSFER_ENCODING);
        Ok(FullResponse { head, body })
    }

    /// Sends the call. Calls from the load and from Synod are retried while a killed service
    /// restarts.
    async fn send_with_retry(
        &self,
        call: &BufferedCall,
    ) -> Result<Response<Incoming>, NoResponseError> {
        let deadline = Instant::now() + UNAVAILABLE_TIMEOUT;
        loop {
            let request =
                Request::from_parts(call.head.clone(), ClientBody::Full(call.body.clone()));
            let response = self.send(&call.upstream, request).await?;
            let is_unavailable = response.status() == StatusCode::SERVICE_UNAVAILABLE
                && response.headers().contains_key(CAUSE_HEADER);
            if !is_unavailable
                || self.edge.caller == CallerKind::Service
                || Instant::now() > deadline
            {
                return Ok(response);
            }
            sleep(RETRY_DELAY).await;
        }
    }

    /// Streams a call that cannot be buffered, and tunnels the connection after an upgrade.
    async fn tunnel(
        &self,
        upstream: &EdgeUpstream,
        mut request: Request<Incoming>,
    ) -> Result<Response<ExchangeBody>, NoResponseError> {
        let caller = hyper::upgrade::on(&mut request);
        let mut response = self.send(upstream, request.map(ClientBody::Forwarded)).await?;
        if response.status() == StatusCode::SWITCHING_PROTOCOLS {
            let callee = hyper::upgrade::on(&mut response);
            self.proxy.tasks().spawn(TUNNEL_TASK, async move {
                let (Ok(caller), Ok(callee)) = tokio::join!(caller, callee) else { return };
                let (mut caller, mut callee) = (TokioIo::new(caller), TokioIo::new(callee));
                // Either side may close or reset the connection.
                let _ = tokio::io::copy_bidirectional(&mut caller, &mut callee).await;
            });
        }
        Ok(response.map(Either::Right))
    }

    async fn send(
        &self,
        upstream: &EdgeUpstream,
        mut request: Request<ClientBody>,
    ) -> Result<Response<Incoming>, NoResponseError> {
        let host = upstream.host.clone().unwrap_or_else(|| upstream.address.to_string());
        let host = HeaderValue::try_from(host).map_err(|_| NoResponseError)?;
        strip_hop_headers(request.headers_mut());
        request.headers_mut().insert(HOST, host);
        let stream = TcpStream::connect(upstream.address).await.map_err(|_| NoResponseError)?;
        let _ = stream.set_nodelay(true);
        let connection = HttpConnection::open(Box::new(stream), self.proxy.tasks(), UPSTREAM_TASK);
        let mut connection = connection.await.map_err(|_| NoResponseError)?;
        let mut response = connection.send(request).await.map_err(|_| NoResponseError)?;
        strip_hop_headers(response.headers_mut());
        Ok(response)
    }
}

/// Removes `Expect`, and `Connection` unless the message is an upgrade.
fn strip_hop_headers(headers: &mut HeaderMap) {
    headers.remove(EXPECT);
    if !headers.contains_key(UPGRADE) {
        headers.remove(CONNECTION);
    }
}

impl From<FullResponse> for Response<ExchangeBody> {
    fn from(buffered: FullResponse) -> Self {
        Response::from_parts(buffered.head, Either::Left(Full::new(buffered.body)))
    }
}

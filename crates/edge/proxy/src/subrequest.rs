//! Calls a service on the proxy's own behalf, and buffers the response.

use std::fmt::Display;
use std::future::poll_fn;
use std::pin::Pin;
use std::time::Duration;

use bytes::Bytes;
use http::{HeaderMap, HeaderValue, Method, Response, Uri, header};
use http_body::Body;
use synod_routing::{ErrorCause, RouteTimeout};
use synod_spec::{Listener, Route};
use tokio::time::{Instant, timeout};

use crate::abandoned::CLIENT_CLOSED_REQUEST;
use crate::mesh::MeshPass;
use crate::outbound::{OutboundRequest, UpstreamResponse};
use crate::proxy_state::ProxyState;
use crate::request_state::RequestState;
use crate::route_match::RouteMatch;
use crate::sanitize::strip_response;
use crate::spans::{RequestInfo, RequestTrace, SpanOutcome};

/// A request without a body. It is held, retried and counted like one to the service's address.
pub(crate) struct Subrequest<'a> {
    pub(crate) app: &'a str,
    /// The service and port. `uri` replaces its path.
    pub(crate) target: &'a Listener,
    pub(crate) method: Method,
    pub(crate) uri: Uri,
    pub(crate) headers: HeaderMap,
    /// Limits the time until the last byte of the response.
    pub(crate) timeout: Duration,
    pub(crate) body_max: usize,
    pub(crate) parent: Option<&'a RequestTrace>,
    /// The route whose resilience settings override the service's.
    pub(crate) route: Option<&'a Route>,
    /// The name of the route that makes the call, which is its identity in the mesh.
    pub(crate) caller: &'a str,
}

impl Subrequest<'_> {
    pub(crate) async fn send(self, proxy: &ProxyState) -> Result<Response<Bytes>, ErrorCause> {
        self.send_within(proxy, Duration::MAX).await
    }

    /// Also gives up after `remaining`, which unlike `timeout` does not count against an instance.
    pub(crate) async fn send_within(
        mut self,
        proxy: &ProxyState,
        remaining: Duration,
    ) -> Result<Response<Bytes>, ErrorCause> {
        let (started_at, route) = (Instant::now(), self.find_route(proxy)?);
        let trace = match self.parent {
            Some(parent) => proxy.spans.child(parent, started_at, proxy.random()),
            None => proxy.spans.trace(&self.headers, started_at, || proxy.random()),
        };
        trace.inject(&mut self.headers);
        let info =
            RequestInfo { started_at, method: self.method.clone(), uri: self.uri.clone(), trace };
        let mut record =
            SubrequestRecord { proxy, info, route, state: RequestState::default(), result: None };
        let result = self.exchange(&mut record, remaining).await;
        if let Err(cause) = &result {
            record.state.fail_attempt(cause.status(), cause);
        }
        record.result = Some(result.as_ref().map(|it| it.status().as_u16()).map_err(Clone::clone));
        result
    }

    async fn exchange(
        mut self,
        record: &mut SubrequestRecord<'_>,
        remaining: Duration,
    ) -> Result<Response<Bytes>, ErrorCause> {
        let SubrequestRecord { proxy, info, route, state, .. } = record;
        let mut headers = std::mem::take(&mut self.headers);
        state.mesh = MeshPass::enter(&proxy.mesh, None, self.app, Some(self.caller))?;
        if let Some(pass) = &mut state.mesh {
            pass.admit(route.upstream(), Some((&self.method, self.uri.path())))?;
            pass.set_header(&mut headers);
        }
        let host =
            headers.get(header::HOST).cloned().unwrap_or(HeaderValue::from_static("localhost"));
        let mut outbound = OutboundRequest::for_subrequest(
            self.method.clone(),
            self.uri.clone(),
            headers,
            host,
            state,
            info,
        );
        let deadline =
            outbound.start_call(route, info.started_at, Some(RouteTimeout::Total(self.timeout)));
        let after = deadline.unwrap_or(self.timeout).min(remaining);
        let exchange = async {
            let mut waiter = proxy.hold_queue.waiter(proxy.pool.tasks());
            waiter.is_public = true;
            loop {
                match outbound.try_endpoints(route, proxy, None, &mut waiter).await {
                    Ok(response) => return read_body(response, self.body_max, route).await,
                    Err(error) => outbound.hold(error, route, &mut waiter).await?,
                }
                *route = self.find_route(proxy)?;
            }
        };
        timeout(after, exchange).await.unwrap_or_else(|_| {
            let timeout = ErrorCause::Timeout { service: route.service().to_owned(), after };
            Err(state.hold_cause.take().map_or(timeout, |cause| *cause))
        })
    }

    fn find_route(&self, proxy: &ProxyState) -> Result<RouteMatch, ErrorCause> {
        RouteMatch::for_call(proxy, self.app, self.target, self.route).ok_or_else(|| {
            let Listener { service, port, .. } = self.target;
            let unready_reasons = vec![format!("it has no HTTP port {port}")];
            ErrorCause::NoEndpoints { service: format!("{}/{service}", self.app), unready_reasons }
        })
    }
}

async fn read_body(
    (response, lease): UpstreamResponse,
    max: usize,
    route: &RouteMatch,
) -> Result<Response<Bytes>, ErrorCause> {
    let (mut parts, mut body) = response.into_parts();
    strip_response(&mut parts).map_err(|error| route.invalid_response(error.to_string()))?;
    let mut bytes = Vec::new();
    while let Some(frame) = poll_fn(|cx| Pin::new(&mut body).poll_frame(cx)).await {
        let frame = frame.map_err(|error| route.invalid_response(error.to_string()))?;
        let data = frame.into_data().unwrap_or_default();
        if bytes.len() + data.len() > max {
            return Err(route.invalid_response(format!("its response is larger than {max} bytes")));
        }
        bytes.extend_from_slice(&data);
    }
    lease.release();
    Ok(Response::from_parts(parts, bytes.into()))
}

/// Counts a subrequest and records its span when it is dropped.
struct SubrequestRecord<'a> {
    proxy: &'a ProxyState,
    info: RequestInfo,
    route: RouteMatch,
    state: RequestState,
    /// `None` if the subrequest was cancelled.
    result: Option<Result<u16, ErrorCause>>,
}

impl Drop for SubrequestRecord<'_> {
    fn drop(&mut self) {
        let (status, cause) = match &self.result {
            Some(Ok(status)) => (*status, None),
            Some(Err(cause)) => (cause.status(), Some((cause.code(), cause as &dyn Display))),
            None => (CLIENT_CLOSED_REQUEST, None),
        };
        let (counters, attempts) = (&*self.route.counters, self.state.attempts);
        let instance = attempts.endpoint.map(|index| self.route.instance(index));
        let elapsed = self.info.started_at.elapsed();
        counters.record(status, elapsed);
        self.state.record_mesh_call(Some(&self.route));
        let outcome = SpanOutcome { counters, instance, status, elapsed, attempts, cause };
        self.proxy.spans.record(&self.info, &outcome);
    }
}

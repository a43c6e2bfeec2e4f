//! Forwards one request: sanitize → route → pick → send → respond.

use std::fmt::Display;
use std::pin::pin;
use std::sync::Arc;

use http::header::{self, HeaderName, HeaderValue};
use http::request::Parts;
use http::uri::{Authority, Scheme};
use http::{HeaderMap, Method, Request, Response, StatusCode, Uri, Version};
use http_body::Body;
use hyper::body::Incoming;
use hyper::upgrade::OnUpgrade;
use synod_routing::{
    BadRequestError, ClusterIndex, ErrorCause, ListenerConfig, RequestHost, RouteTimeout,
    UpstreamProtocol, as_matched, has_grpc_trailers, is_endless, is_stream, normalize,
};
use tokio::time::Instant;

use crate::abandoned::AbandonedRequest;
use crate::deadline::RequestDeadline;
use crate::downstream::Downstream;
use crate::error_response::error_response;
use crate::expect_continue::forward_interim_responses;
use crate::hold::{AttemptError, HoldWaiter, RetryWindow, take_hold_timeout};
use crate::index_page;
use crate::link::UpgradeStatus;
use crate::pool::{CheckoutError, ConnectionLease, ReusePolicy};
use crate::request_body::{BodyReplay, RequestBody};
use crate::request_state::RequestState;
use crate::response_body::{ActiveRequestGuard, ProxyResponseBody, ResponseContent, UpstreamBody};
use crate::sanitize::{
    SanitizedRequest, X_FORWARDED_FOR, X_FORWARDED_HOST, X_FORWARDED_PROTO, sanitize,
    strip_response,
};
use crate::snapshot::{ConfigSnapshot, PickedEndpoint};
use crate::spans::{RequestInfo, SpanOutcome};
use crate::traffic::RouteCounters;
use crate::truncation::TruncationReporter;
use crate::tunnel;

/// Maximum number of endpoints to try for a request that none has received.
const ENDPOINTS_MAX: usize = 3;

const GRPC_TIMEOUT: HeaderName = HeaderName::from_static("grpc-timeout");

pub(crate) async fn forward(
    downstream: Arc<Downstream>,
    request: Request<Incoming>,
) -> Response<ProxyResponseBody> {
    let in_flight = ActiveRequestGuard {
        link: downstream.link.clone(),
        _gauge: downstream.counters.track_request(),
    };
    let (parts, body) = request.into_parts();
    let mut state = RequestState::new(&parts, body, &downstream);
    let request_number = state.number;
    let info = request_info(&downstream, &parts);
    let mut route = None;
    let (has_span, result) = {
        let guard = RecordingGuard {
            downstream: &downstream,
            info: &info,
            state: &mut state,
            route: &mut route,
        };
        let result = handle(&downstream, parts, guard.state, &info, guard.route).await;
        (guard.finish(&result), result)
    };
    let (mut response, status) = match result {
        Ok(response) => {
            let status = response.status();
            (response, status.as_u16())
        }
        Err(cause) => {
            tracing::debug!(listener = &*downstream.listener, %cause, "request not served");
            let options = state.prepare_error_response(&cause, downstream.peer).await;
            (error_response(&cause, options), cause.status())
        }
    };
    // This is a no-op after an accepted upgrade.
    if let Some(link) = &downstream.link {
        link.resolve_upgrade(request_number, UpgradeStatus::Declined);
        link.interim.finish(request_number).await;
    }
    downstream.counters.record_response(status);
    if status >= 500 {
        info.trace.add_response_header(response.headers_mut());
    }
    let reporter = route.map(|route| TruncationReporter {
        downstream,
        request: info,
        counters: route.counters,
        status,
        has_span,
    });
    response.map(|content| ProxyResponseBody::new(content, reporter, in_flight))
}

/// Captures the request details for its span.
fn request_info(downstream: &Downstream, parts: &Parts) -> RequestInfo {
    let (started_at, proxy) = (Instant::now(), &downstream.proxy);
    let trace = proxy.spans.trace(&parts.headers, started_at, || proxy.random());
    RequestInfo { started_at, method: parts.method.clone(), uri: parts.uri.clone(), trace }
}

/// Records a request exactly once. If the client disconnects, hyper drops the request's future, and
/// the guard records it as abandoned.
struct RecordingGuard<'a> {
    downstream: &'a Downstream,
    info: &'a RequestInfo,
    state: &'a mut RequestState,
    route: &'a mut Option<RouteMatch>,
}

impl RecordingGuard<'_> {
    /// Records the start of the response and disarms the guard. Returns whether a span was created.
    fn finish(self, result: &Result<Response<ResponseContent>, ErrorCause>) -> bool {
        let has_span = match result {
            Ok(response) => self.record(response.status().as_u16(), None),
            Err(cause) => self.record(cause.status(), Some((cause.code(), cause))),
        };
        std::mem::forget(self);
        has_span
    }

    /// Counts the request and creates its span if sampled. Returns whether a span was created.
    fn record(&self, status: u16, cause: Option<(&'static str, &dyn Display)>) -> bool {
        let proxy = &self.downstream.proxy;
        let elapsed = self.info.started_at.elapsed();
        let counters =
            self.route.as_ref().map_or(&proxy.traffic.unrouted, |route| &*route.counters);
        counters.record(status, elapsed);
        let (instance, attempts) = (self.instance(), self.state.attempts);
        proxy.spans.record(
            self.info,
            &SpanOutcome { counters, instance, status, elapsed, attempts, cause },
        )
    }

    fn instance(&self) -> Option<&str> {
        Some(self.route.as_ref()?.instance(self.state.attempts.endpoint?))
    }
}

impl Drop for RecordingGuard<'_> {
    #[cold]
    fn drop(&mut self) {
        let started_at = self.info.started_at;
        if self.state.hold_cause.is_some() {
            self.state.attempts.hold_time = started_at.elapsed();
        }
        let half_closed = self.downstream.link.as_ref().and_then(|link| link.half_closed_at());
        let abandoned = AbandonedRequest {
            state: self.state,
            service: self.route.as_ref().map_or("", RouteMatch::service),
            instance: self.instance(),
            started_at,
            disconnected_at: half_closed.unwrap_or_else(Instant::now),
        };
        self.record(abandoned.status(), Some((AbandonedRequest::CODE, &abandoned)));
    }
}

/// Routes and sends the request, and returns the response. Leaves the most recent route match in
/// `last_route`.
async fn handle(
    downstream: &Downstream,
    mut parts: Parts,
    state: &mut RequestState,
    info: &RequestInfo,
    last_route: &mut Option<RouteMatch>,
) -> Result<Response<ResponseContent>, ErrorCause> {
    let request_number = state.number;
    let mut is_websocket = false;
    if let Some(link) = &downstream.link {
        if let Some(rejection) = link.head_error(request_number) {
            return Err(rejection.into());
        }
        is_websocket = link.is_upgrade_pending(request_number);
    }
    let limits = downstream.proxy.options.limits;
    let SanitizedRequest { host, is_forwarded } =
        sanitize(&mut parts, limits, downstream.is_trusted)?;
    state.set_target(&host, is_forwarded);
    info.trace.inject(&mut parts.headers);
    let route = match RouteMatch::find(downstream, &parts.uri, &host) {
        Ok(route) => last_route.insert(route),
        Err(cause) => {
            return index_page::serve_as_fallback(cause, &parts, &host, state, downstream);
        }
    };
    let upgrade = match parts.extensions.remove::<OnUpgrade>() {
        upgrade @ Some(_) if is_websocket => upgrade,
        _ => None,
    };
    let is_stream = is_stream_request(&parts.headers);
    state.may_idle = is_stream && !parts.headers.contains_key(GRPC_TIMEOUT);
    let progress = state.progress.clone();
    let timeout = route.timeout.filter(|_| !is_stream);
    let deadline =
        timeout.and_then(|timeout| RequestDeadline::new(timeout, info.started_at, &progress));
    let accepts_trailers = parts.headers.contains_key(header::TE);
    let method = parts.method.clone();
    let mut outbound = OutboundRequest::new(parts, host, state, downstream, upgrade.is_some());

    let result = {
        let exchange = pin!(outbound.exchange(route, downstream));
        match &deadline {
            None => Ok(exchange.await),
            Some(deadline) => {
                let result = downstream.timer.timeout_at(|| deadline.for_head(), exchange).await;
                result.ok_or(deadline.timeout().duration())
            }
        }
    };
    let result = result.unwrap_or_else(|after| {
        // A request that timed out while held reports the cause of the hold, since no endpoint was
        // slow.
        let Some(hold_cause) = outbound.state.hold_cause.take() else {
            return Err(ErrorCause::Timeout { service: route.service().to_owned(), after });
        };
        outbound.state.attempts.hold_time = after;
        Err(hold_cause)
    });
    let (response, lease) = result.map_err(|cause| {
        let cause = reported_cause(cause, outbound.interrupted.take());
        // An invalid request body may be the real cause of the upstream failure.
        let rejection = downstream.link.as_ref().and_then(|link| link.body_error(request_number));
        rejection.map_or(cause, ErrorCause::BadRequest)
    })?;
    if response.status() == StatusCode::SWITCHING_PROTOCOLS {
        return switch_protocols(downstream, request_number, route, response, upgrade);
    }
    let (mut parts, body) = response.into_parts();
    parts.version = Version::HTTP_11;
    strip_response(&mut parts).map_err(|error| route.invalid_response(error.to_string()))?;
    if state.must_close() {
        // The response came early, so the rest of the request body may never be read.
        parts.headers.insert(header::CONNECTION, HeaderValue::from_static("close"));
    }
    let deadline = deadline.filter(|_| !has_stream_type(&parts.headers, &header::CONTENT_TYPE));
    let content_type = parts.headers.get(header::CONTENT_TYPE).map(HeaderValue::as_bytes);
    let is_endless = content_type.is_some_and(|media_type| is_endless(method.as_str(), media_type));
    let drain_timer = is_endless.then(|| lease.drain_timer());
    let has_grpc_trailers =
        downstream.link.is_none() && content_type.is_some_and(has_grpc_trailers);
    let is_chunked = !parts.headers.contains_key(header::CONTENT_LENGTH) && is_unsized(&body);
    let mut body = UpstreamBody::new(body, lease, progress, deadline, drain_timer);
    if let Some(link) = state.http11_link.as_ref().filter(|_| accepts_trailers && is_chunked) {
        body.set_trailer_slot(link.trailers.clone());
    }
    if has_grpc_trailers {
        body = body.with_grpc_trailers();
    }
    Ok(Response::from_parts(parts, ResponseContent::Upstream(body)))
}

/// Chooses the error to report. Prefers that of an `interrupted` attempt, which may have reached an
/// instance, if the `last` one would imply that the request was never sent.
fn reported_cause(last: ErrorCause, interrupted: Option<Box<ErrorCause>>) -> ErrorCause {
    match (&last, interrupted) {
        (ErrorCause::Timeout { .. } | ErrorCause::UpstreamFailed { .. }, _) | (_, None) => last,
        (_, Some(earlier)) => *earlier,
    }
}

fn is_unsized(body: &impl Body) -> bool {
    !body.is_end_stream() && body.size_hint().exact().is_none()
}

/// Returns whether the response may stay idle for a long time. Many servers send no head before the
/// first event.
fn is_stream_request(headers: &HeaderMap) -> bool {
    has_stream_type(headers, &header::ACCEPT) || has_stream_type(headers, &header::CONTENT_TYPE)
}

fn has_stream_type(headers: &HeaderMap, name: &HeaderName) -> bool {
    headers.get(name).is_some_and(|value| is_stream(value.as_bytes()))
}

/// The result of routing a request with the configuration that was current at the time.
struct RouteMatch {
    snapshot: Arc<ConfigSnapshot>,
    cluster: ClusterIndex,
    timeout: Option<RouteTimeout>,
    counters: Arc<RouteCounters>,
}

impl RouteMatch {
    fn find(downstream: &Downstream, uri: &Uri, host: &HeaderValue) -> Result<Self, ErrorCause> {
        let snapshot = downstream.proxy.snapshot.load_full();
        // `OPTIONS *` has no path to normalize.
        let normalized = if uri.path() == "*" { "*".into() } else { normalize(uri.path())? };
        let path = as_matched(&normalized);
        let host = RequestHost::parse(host.to_str().map_err(|_| BadRequestError::HostInvalid)?)?;
        let no_route = || ErrorCause::NoRoute {
            host: host.name().to_owned(),
            path: path.clone().into_owned(),
        };
        let Some(ListenerConfig::Http(table)) = snapshot.config.listener(&downstream.listener)
        else {
            return Err(no_route());
        };
        let route = table.find(host.name(), &path).ok_or_else(no_route)?;
        table.check_slashes(host.name(), &normalized, route)?;
        let cluster = route.pick(downstream.proxy.random()).ok_or_else(no_route)?;
        let timeout = route.timeout;
        let counters = snapshot.counters(cluster, &route.name).clone();
        Ok(Self { snapshot, cluster, timeout, counters })
    }

    /// Picks the next endpoint, round-robin.
    fn pick(&self) -> Result<PickedEndpoint<'_>, AttemptError> {
        self.snapshot.pick(self.cluster)
    }

    fn service(&self) -> &str {
        &self.snapshot.config.cluster(self.cluster).service
    }

    /// Returns the instance ID of the cluster's endpoint at `index`.
    fn instance(&self, index: usize) -> &str {
        &self.snapshot.config.cluster(self.cluster).endpoints[index].instance
    }

    /// Returns the error for an upstream response that cannot be forwarded.
    fn invalid_response(&self, reason: String) -> ErrorCause {
        let service = self.service().to_owned();
        ErrorCause::UpstreamFailed { service, instance: "the instance".into(), reason }
    }

    /// Returns the number of endpoints that may be tried.
    fn endpoints_max(&self) -> usize {
        self.snapshot.config.cluster(self.cluster).endpoints.len().min(ENDPOINTS_MAX)
    }
}

/// An upstream request, retained so that it can be retried when that is safe.
struct OutboundRequest<'a> {
    method: Method,
    uri: Uri,
    headers: HeaderMap,
    host: HeaderValue,
    state: &'a mut RequestState,
    is_upgrade: bool,
    /// Whether a retry is safe even if an endpoint has received the request.
    is_retryable: bool,
    /// The body sent so far, in case the endpoint reports the request as unprocessed.
    replay: Option<BodyReplay>,
    reuse: ReusePolicy,
    /// The failure of an attempt that was retried although an instance may have received it.
    interrupted: Option<Box<ErrorCause>>,
}

impl<'a> OutboundRequest<'a> {
    fn new(
        parts: Parts,
        host: HeaderValue,
        state: &'a mut RequestState,
        downstream: &Downstream,
        is_upgrade: bool,
    ) -> Self {
        let mut headers = parts.headers;
        // Any remaining forwarding headers come from a trusted proxy. Added `X-Forwarded-*` headers
        // would contradict its `Forwarded`.
        if !headers.contains_key(header::FORWARDED) {
            headers.entry(X_FORWARDED_FOR).or_insert_with(|| downstream.peer_header.clone());
            let http = HeaderValue::from_static("http");
            headers.entry(X_FORWARDED_PROTO).or_insert(http);
            headers.entry(X_FORWARDED_HOST).or_insert_with(|| host.clone());
        }
        // Retry only safe methods (RFC 9110 §9.2.1): a repeated DELETE would return 404.
        let is_retryable = state.progress.is_empty() && !is_upgrade && parts.method.is_safe();
        let reuse = if is_retryable { ReusePolicy::Any } else { ReusePolicy::Probed };
        let Parts { method, uri, .. } = parts;
        Self {
            method,
            uri,
            headers,
            host,
            state,
            is_upgrade,
            is_retryable,
            replay: None,
            reuse,
            interrupted: None,
        }
    }

    /// Sends the request to an endpoint of the cluster and waits for the response head.
    ///
    /// If no endpoint has received the request and one may soon be available, holds the request and
    /// routes it again.
    async fn exchange(
        &mut self,
        route: &mut RouteMatch,
        downstream: &Downstream,
    ) -> Result<(Response<Incoming>, ConnectionLease), ErrorCause> {
        let mut waiter = downstream.proxy.hold_queue.waiter(&downstream.tunnels);
        if let Some(max) = take_hold_timeout(&mut self.headers) {
            waiter.limit_timeout(max);
        }
        loop {
            let AttemptError { cause, retry } =
                match self.try_endpoints(route, downstream, &mut waiter).await {
                    Ok(result) => return Ok(result),
                    Err(attempt_error) => attempt_error,
                };
            self.state.hold_cause = Some(cause.clone());
            let since = Instant::now();
            // Boxed to keep this future small, since few requests are held.
            let should_retry =
                Box::pin(waiter.wait_for_retry(route.snapshot.generation, retry)).await;
            self.state.hold_cause = None;
            self.state.attempts.hold_time += since.elapsed();
            if !should_retry {
                return Err(cause);
            }
            self.state.attempts.endpoint = None;
            *route = RouteMatch::find(downstream, &self.uri, &self.host)?;
        }
    }

    /// Tries endpoints in turn, skipping those that fail to connect.
    ///
    /// If a reused connection closes, a request that is unprocessed or retryable is sent once more,
    /// on a new connection to the next endpoint.
    async fn try_endpoints(
        &mut self,
        route: &RouteMatch,
        downstream: &Downstream,
        waiter: &mut HoldWaiter<'_>,
    ) -> Result<(Response<Incoming>, ConnectionLease), AttemptError> {
        let mut endpoints_left = route.endpoints_max();
        loop {
            let endpoint = route.pick()?;
            self.state.attempts.endpoint = Some(endpoint.index);
            waiter.wait_for_turn().await;
            let attempt_error = match endpoint.pool.lease(self.reuse).await {
                Ok(mut lease) => {
                    waiter.release_permit();
                    let may_retry = lease.is_reused() && self.reuse != ReusePolicy::New;
                    match self.send(&endpoint, &mut lease, may_retry).await {
                        Ok(response) => return Ok((response, lease)),
                        Err(attempt_error) if attempt_error.retry == RetryWindow::None => {
                            return Err(attempt_error);
                        }
                        Err(attempt_error) => {
                            downstream.counters.record_retry();
                            self.state.attempts.retries += 1;
                            // Move on to the next endpoint: if this one is exiting, a new
                            // connection would fail too.
                            self.reuse = ReusePolicy::New;
                            if may_retry {
                                continue;
                            }
                            attempt_error
                        }
                    }
                }
                Err(CheckoutError::Overloaded) => endpoint.overloaded(),
                Err(unavailable) => endpoint.connect_failed(unavailable.to_string()),
            };
            tracing::debug!(cause = %attempt_error.cause, "skipping endpoint");
            endpoints_left = endpoints_left.saturating_sub(1);
            if endpoints_left == 0 || endpoint.pool.in_flight().is_closed() {
                return Err(attempt_error);
            }
        }
    }

    /// Sends the request on the leased connection. A failure is final if the endpoint may have
    /// received a request that is not retryable.
    async fn send(
        &mut self,
        endpoint: &PickedEndpoint<'_>,
        lease: &mut ConnectionLease,
        may_retry: bool,
    ) -> Result<Response<Incoming>, AttemptError> {
        let is_retryable = may_retry && self.is_retryable;
        let may_be_unprocessed = endpoint.pool.protocol() == UpstreamProtocol::Http2;
        let request = self.build_request(endpoint, is_retryable || may_be_unprocessed)?;
        let mut error = match lease.send(request).await {
            Ok(response) => {
                if response.status().is_server_error() {
                    // Triggers the instance's health checks, which run only rarely while they pass.
                    endpoint.report_failure();
                }
                return Ok(response);
            }
            Err(error) => error,
        };
        let cause = upstream_failure(endpoint, error.error());
        match error.take_message() {
            // No part of the request was sent.
            Some(request) => self.restore(request),
            None if is_unprocessed(error.error()) && self.rewind() => {}
            None if is_retryable && is_connection_closed(error.error()) => {
                self.interrupted = Some(Box::new(cause.clone()));
            }
            None => {
                if is_connection_closed(error.error()) {
                    endpoint.report_failure();
                }
                return Err(cause.into());
            }
        }
        lease.retire();
        if !may_retry {
            endpoint.report_failure();
        }
        Err(AttemptError { cause, retry: endpoint.pool.retry_window() })
    }

    /// Builds the upstream request. With `keep_copy`, retains the headers and body for a retry.
    fn build_request(
        &mut self,
        endpoint: &PickedEndpoint<'_>,
        keep_copy: bool,
    ) -> Result<Request<RequestBody>, ErrorCause> {
        let mut body = self.state.body.take().unwrap_or_else(RequestBody::empty);
        if keep_copy {
            self.replay = body.enable_replay().or(self.replay.take());
        }
        // An HTTP/2 client may announce both a length and trailers. HTTP/1.1 has trailers only after chunks.
        let has_trailers = self.headers.contains_key(header::TRAILER)
            && !self.state.is_http1
            && !body.is_end_stream();
        let is_chunked = is_unsized(&body) || has_trailers;
        let mut request = Request::new(body);
        forward_interim_responses(&mut request, self.state);
        *request.method_mut() = self.method.clone();
        let headers =
            if keep_copy { self.headers.clone() } else { std::mem::take(&mut self.headers) };
        *request.headers_mut() = headers;
        if endpoint.pool.protocol() == UpstreamProtocol::Http2 {
            request.headers_mut().remove(header::HOST);
            *request.uri_mut() = self.absolute_uri()?;
            *request.version_mut() = Version::HTTP_2;
            return Ok(request);
        }
        *request.uri_mut() = self.uri.clone();
        let headers = request.headers_mut();
        if !headers.contains_key(header::HOST) {
            headers.insert(header::HOST, self.host.clone());
        }
        if is_chunked {
            headers.remove(header::CONTENT_LENGTH);
            // Without this header, hyper drops the body of a GET.
            headers.insert(header::TRANSFER_ENCODING, HeaderValue::from_static("chunked"));
        }
        if headers.contains_key(header::TE) {
            headers.insert(header::CONNECTION, HeaderValue::from_static("te"));
        }
        if self.is_upgrade {
            headers.insert(header::CONNECTION, HeaderValue::from_static("upgrade"));
            headers.insert(header::UPGRADE, HeaderValue::from_static("websocket"));
        }
        Ok(request)
    }

    /// Restores the headers and body from a request that was never sent.
    fn restore(&mut self, request: Request<RequestBody>) {
        let (parts, mut body) = request.into_parts();
        body.set_trailer_slot(None);
        self.headers = parts.headers;
        self.state.body = Some(body);
    }

    /// Rewinds the body of a sent request. Returns `false` if the body was too large to buffer.
    fn rewind(&mut self) -> bool {
        if let Some(replay) = &self.replay {
            self.state.body = replay.restart();
        }
        self.state.progress.is_empty() || self.state.body.is_some()
    }

    fn absolute_uri(&self) -> Result<Uri, ErrorCause> {
        let mut parts = self.uri.clone().into_parts();
        parts.scheme = Some(Scheme::HTTP);
        let authority = Authority::try_from(self.host.as_bytes());
        parts.authority = Some(authority.map_err(|_| BadRequestError::HostInvalid)?);
        Uri::from_parts(parts).map_err(|_| BadRequestError::TargetInvalid.into())
    }
}

fn upstream_failure(endpoint: &PickedEndpoint<'_>, error: &hyper::Error) -> ErrorCause {
    let mut reason = error.to_string();
    if let Some(source) = std::error::Error::source(error) {
        reason = format!("{reason}: {source}");
    }
    let (service, instance) = (endpoint.cluster.service.clone(), endpoint.instance.to_owned());
    ErrorCause::UpstreamFailed { service, instance, reason }
}

/// Returns whether the endpoint reported the request as unprocessed, by GOAWAY or `REFUSED_STREAM`.
/// Any such request is safe to retry (RFC 9113 §8.7).
fn is_unprocessed(error: &hyper::Error) -> bool {
    let source = std::error::Error::source(error).and_then(|source| source.downcast_ref());
    source.is_some_and(|error: &h2::Error| {
        error.is_remote()
            && (error.is_go_away() || error.reason() == Some(h2::Reason::REFUSED_STREAM))
    })
}

/// Returns whether the connection closed, as opposed to the response being malformed.
fn is_connection_closed(error: &hyper::Error) -> bool {
    let source = std::error::Error::source(error);
    let is_io = source.is_some_and(<dyn std::error::Error>::is::<std::io::Error>);
    error.is_canceled() || error.is_closed() || error.is_incomplete_message() || is_io
}

/// Builds the 101 response for an accepted upgrade, and starts a tunnel between the two
/// connections.
fn switch_protocols(
    downstream: &Downstream,
    request_number: u64,
    route: &RouteMatch,
    mut response: Response<Incoming>,
    upgrade: Option<OnUpgrade>,
) -> Result<Response<ResponseContent>, ErrorCause> {
    let (Some(client), Some(link)) = (upgrade, &downstream.link) else {
        return Err(
            route.invalid_response("it switched protocols without an upgrade request".into())
        );
    };
    let endpoint = hyper::upgrade::on(&mut response);
    tunnel::spawn(&downstream.tunnels, client, endpoint, downstream.counters.track_request());
    link.resolve_upgrade(request_number, UpgradeStatus::Accepted);
    let (mut parts, _) = response.into_parts();
    strip_response(&mut parts).map_err(|error| route.invalid_response(error.to_string()))?;
    parts.headers.insert(header::CONNECTION, HeaderValue::from_static("upgrade"));
    parts.headers.insert(header::UPGRADE, HeaderValue::from_static("websocket"));
    Ok(Response::from_parts(parts, ResponseContent::Local(None)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn request_future_is_small() {
        fn size<F: std::future::Future>(
            _: impl Fn(Arc<Downstream>, Request<Incoming>) -> F,
        ) -> usize {
            std::mem::size_of::<F>()
        }
        let size = size(forward);
        assert!(size <= 4096, "a request's future takes {size} bytes");
    }
}

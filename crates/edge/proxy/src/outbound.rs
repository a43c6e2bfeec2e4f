//! Sends a request to an endpoint, and retries or holds it when that is safe.

mod resilient;

use http::header::{self, HeaderValue};
use http::request::Parts;
use http::uri::{Authority, Scheme};
use http::{HeaderMap, Method, Request, Response, Uri, Version};
use http_body::Body;
use hyper::body::Incoming;
use synod_routing::{BadRequestError, ErrorCause, RouteRequest, UpstreamProtocol, VersionChoice};
use tokio::time::Instant;

use crate::ListenerCounters;
use crate::balancer::PickedEndpoint;
use crate::counted_attempt::CountedAttempt;
use crate::downstream::Downstream;
use crate::expect_continue::forward_interim_responses;
use crate::hold::{AttemptError, HoldWaiter, RetryWindow, take_hold_timeout};
use crate::pool::{CheckoutError, ConnectionLease, PermitShare, ReusePolicy};
use crate::proxy_state::ProxyState;
use crate::request_body::{BodyReplay, RequestBody};
use crate::request_state::RequestState;
use crate::resilience::{ResilientCall, effective_status};
use crate::route_match::RouteMatch;
use crate::sanitize::parse_host;
use crate::spans::RequestInfo;

/// A response, and the connection that carries its body.
pub(crate) type UpstreamResponse = (Response<Incoming>, ConnectionLease);

/// An upstream request, retained so that it can be retried when that is safe.
pub(crate) struct OutboundRequest<'a> {
    method: Method,
    uri: Uri,
    headers: HeaderMap,
    host: HeaderValue,
    pub(crate) state: &'a mut RequestState,
    info: &'a RequestInfo,
    choice: VersionChoice,
    is_upgrade: bool,
    /// Whether a retry is safe even if an endpoint has received the request.
    is_retryable: bool,
    /// The body sent so far, in case the endpoint reports the request as unprocessed.
    replay: Option<BodyReplay>,
    reuse: ReusePolicy,
    share: PermitShare,
    /// Set if the route or service has resilience settings.
    call: Option<Box<ResilientCall>>,
    /// Whether the `retry` setting applies to this request.
    has_retry_policy: bool,
    /// The failure of an attempt that was retried although an instance may have received it.
    pub(crate) interrupted: Option<Box<ErrorCause>>,
}

impl<'a> OutboundRequest<'a> {
    pub(crate) fn new(
        parts: &mut Parts,
        host: HeaderValue,
        state: &'a mut RequestState,
        info: &'a RequestInfo,
        downstream: &Downstream,
        is_upgrade: bool,
    ) -> Self {
        // Retry only safe methods (RFC 9110 §9.2.1): a repeated DELETE would return 404.
        let is_retryable = state.progress.is_empty() && !is_upgrade && parts.method.is_safe();
        let reuse = match is_retryable {
            true => ReusePolicy::Any,
            // In the mesh, another node lets only a connection's first request upgrade.
            false if is_upgrade && state.mesh.is_some() => ReusePolicy::New,
            false => ReusePolicy::Probed,
        };
        let (uri, headers) = (std::mem::take(&mut parts.uri), std::mem::take(&mut parts.headers));
        let share = if downstream.is_public { PermitShare::Limited } else { PermitShare::All };
        Self {
            is_upgrade,
            is_retryable,
            reuse,
            share,
            ..Self::for_subrequest(parts.method.clone(), uri, headers, host, state, info)
        }
    }

    /// Creates a request of the proxy itself, which has no body and is safe to repeat.
    pub(crate) fn for_subrequest(
        method: Method,
        uri: Uri,
        headers: HeaderMap,
        host: HeaderValue,
        state: &'a mut RequestState,
        info: &'a RequestInfo,
    ) -> Self {
        Self {
            method,
            uri,
            headers,
            host,
            state,
            info,
            choice: VersionChoice::STABLE,
            is_upgrade: false,
            is_retryable: true,
            replay: None,
            reuse: ReusePolicy::Any,
            share: PermitShare::Limited,
            call: None,
            has_retry_policy: false,
            interrupted: None,
        }
    }

    /// Sends the request to an endpoint of the cluster and waits for the response head.
    ///
    /// If no endpoint has received the request and one may soon be available, holds the request and
    /// routes it again.
    pub(crate) async fn exchange(
        &mut self,
        route: &mut RouteMatch,
        downstream: &Downstream,
    ) -> Result<(Response<Incoming>, ConnectionLease), ErrorCause> {
        let mut waiter = downstream.proxy.hold_queue.waiter(&downstream.tunnels);
        waiter.is_public = downstream.is_public;
        if let Some(max) = take_hold_timeout(&mut self.headers) {
            waiter.limit_timeout(max);
        }
        loop {
            let counters = Some(&*downstream.counters);
            let error =
                match self.try_endpoints(route, &downstream.proxy, counters, &mut waiter).await {
                    Ok(response) => return Ok(response),
                    Err(error) => error,
                };
            // Boxed to keep this future small, since few requests are held.
            Box::pin(self.hold(error, route, &mut waiter)).await?;
            let host = parse_host(&self.host)?;
            let request = RouteRequest {
                method: self.method.as_str(),
                host: host.name(),
                path: self.uri.path(),
                query: self.uri.query(),
                headers: &self.headers,
            };
            *route = route.reroute(downstream, &request)?;
            if let Some(pass) = &mut self.state.mesh {
                pass.admit(route.upstream(), Some((&self.method, self.uri.path())))?;
            }
        }
    }

    /// Waits until the request should be routed again, or returns the cause of `error`.
    pub(crate) async fn hold(
        &mut self,
        error: AttemptError,
        route: &RouteMatch,
        waiter: &mut HoldWaiter<'_>,
    ) -> Result<(), ErrorCause> {
        self.state.hold_cause = Some(Box::new(error.cause.clone()));
        let since = Instant::now();
        let should_retry = waiter.wait_for_retry(route.snapshot.generation, error.retry).await;
        self.state.hold_cause = None;
        self.state.attempts.hold_time += since.elapsed();
        if !should_retry {
            return Err(error.cause);
        }
        self.state.attempts.endpoint = None;
        Ok(())
    }

    fn count_retry(&mut self, route: &RouteMatch) {
        route.counters.record_retry();
        self.state.attempts.retries += 1;
        self.state.counted_attempt = None;
    }

    fn start_attempt(
        &mut self,
        route: &RouteMatch,
        endpoint: &PickedEndpoint<'_>,
        proxy: &ProxyState,
    ) {
        self.state.attempts.endpoint = Some(endpoint.index);
        let attempt = CountedAttempt::new(endpoint).filter(|_| !self.choice.is_forced);
        self.state.counted_attempt =
            attempt.map(|it| Box::new(it.with_span(self.info, route, endpoint, proxy.random())));
    }

    fn checkout_failed(
        &mut self,
        endpoint: &PickedEndpoint<'_>,
        error: &CheckoutError,
    ) -> AttemptError {
        let (failure, is_counted) = match error {
            CheckoutError::Overloaded => (endpoint.overloaded(), true),
            _ => (endpoint.connect_failed(error.to_string()), endpoint.pool.is_at_fault(error)),
        };
        if let Some(attempt) = self.state.counted_attempt.take().filter(|_| is_counted) {
            attempt.fail(failure.cause.status(), &failure.cause);
        }
        failure
    }

    /// Tries endpoints in turn, skipping those that fail to connect.
    ///
    /// If a reused connection closes, a request that is unprocessed or retryable is sent once more,
    /// on a new connection to the next endpoint.
    pub(crate) async fn try_endpoints(
        &mut self,
        route: &RouteMatch,
        proxy: &ProxyState,
        listener: Option<&ListenerCounters>,
        waiter: &mut HoldWaiter<'_>,
    ) -> Result<UpstreamResponse, AttemptError> {
        self.choice = route.choose_version(&self.headers);
        if let Some(state) = &route.resilience
            && let Some(mut call) = self.call.take()
        {
            let result =
                Box::pin(self.try_resiliently(route, state, &mut call, proxy, waiter)).await;
            self.call = Some(call);
            return result;
        }
        let (mut endpoints_left, mut tried) = (route.endpoints_max(self.choice), Vec::new());
        loop {
            let endpoint = route.pick(self.choice, &tried)?;
            self.start_attempt(route, &endpoint, proxy);
            waiter.wait_for_turn().await;
            let attempt_error =
                match endpoint.pool.lease(self.reuse, self.share, self.state.certificate()).await {
                    Ok(mut lease) => {
                        waiter.release_permit();
                        let may_retry = lease.is_reused() && self.reuse != ReusePolicy::New;
                        match self.send(&endpoint, &mut lease, may_retry).await {
                            Ok(response) => return Ok((response, lease)),
                            Err(attempt_error) if attempt_error.retry == RetryWindow::None => {
                                return Err(attempt_error);
                            }
                            Err(attempt_error) => {
                                if let Some(listener) = listener {
                                    listener.record_retry();
                                }
                                self.count_retry(route);
                                // Move on to the next endpoint: if this one is exiting, a new
                                // connection would fail too.
                                self.reuse = ReusePolicy::New;
                                if may_retry {
                                    tried.push(endpoint.index);
                                    continue;
                                }
                                attempt_error
                            }
                        }
                    }
                    Err(error) => self.checkout_failed(&endpoint, &error),
                };
            tracing::debug!(cause = %attempt_error.cause, "skipping endpoint");
            tried.push(endpoint.index);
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
        let keep_copy = is_retryable || may_be_unprocessed || self.has_retry_policy;
        let request = self.build_request(endpoint, keep_copy)?;
        self.state.counted_attempt.iter_mut().for_each(|it| it.start_timer(Instant::now()));
        let mut error = match lease.send(request).await {
            Ok(response) => {
                if let Some(attempt) = &mut self.state.counted_attempt {
                    // A slow upload is not the instance's latency.
                    self.state
                        .progress
                        .last_sent_at()
                        .into_iter()
                        .for_each(|at| attempt.start_timer(at));
                    attempt.respond(effective_status(&response));
                }
                if response.status().is_server_error() {
                    // Triggers the instance's health checks, which run only rarely while they pass.
                    endpoint.report_failure();
                }
                return Ok(response);
            }
            Err(error) => error,
        };
        self.state.progress.check_length()?;
        let cause = upstream_failure(endpoint, error.error());
        match error.take_message() {
            // No part of the request was sent.
            Some(request) => self.restore(request),
            None if is_unprocessed(error.error()) && self.rewind() => {}
            None if is_retryable && is_connection_closed(error.error()) => {
                self.state.fail_attempt(cause.status(), &cause);
                self.interrupted = Some(Box::new(cause.clone()));
            }
            None => {
                if is_connection_closed(error.error()) {
                    endpoint.report_failure();
                }
                self.state.fail_attempt(cause.status(), &cause);
                return Err(cause.into());
            }
        }
        lease.retire();
        // Only a new connection must accept a request.
        if let Some(attempt) = self.state.counted_attempt.take().filter(|_| !may_retry) {
            attempt.fail(cause.status(), &cause);
        }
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
pub(crate) fn is_unprocessed(error: &hyper::Error) -> bool {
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

pub(crate) fn is_unsized(body: &impl Body) -> bool {
    !body.is_end_stream() && body.size_hint().exact().is_none()
}

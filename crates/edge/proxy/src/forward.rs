//! Forwards one request: sanitize → route → policies → pick → send → respond.

use std::fmt::Display;
use std::future::poll_fn;
use std::pin::pin;
use std::sync::Arc;
use std::task::Poll;

use http::header::{self, HeaderName, HeaderValue};
use http::request::Parts;
use http::{HeaderMap, Request, Response, StatusCode, Version};
use hyper::body::Incoming;
use hyper::upgrade::OnUpgrade;
use synod_routing::{ErrorCause, RouteTimeout, has_grpc_trailers, is_endless, is_grpc, is_stream};
use tokio::time::Instant;

use crate::abandoned::AbandonedRequest;
use crate::deadline::RequestDeadline;
use crate::dispatch::{Destination, dispatch};
use crate::downstream::Downstream;
use crate::error_response::error_response;
use crate::link::UpgradeStatus;
use crate::mesh::{REVOKED_MESSAGE, Revocation};
use crate::outbound::{OutboundRequest, is_unsized};
use crate::request_state::RequestState;
use crate::resilience::GRPC_TIMEOUT;
use crate::response_body::{ActiveRequestGuard, ProxyResponseBody, ResponseContent, UpstreamBody};
use crate::route_match::RouteMatch;
use crate::sanitize::{SanitizedRequest, sanitize, strip_response};
use crate::spans::{RequestInfo, SpanOutcome};
use crate::traffic::RouteCounters;
use crate::truncation::TruncationReporter;
use crate::tunnel;

/// This is not an `async fn`, whose future would store the request twice.
pub(crate) fn forward(
    downstream: Arc<Downstream>,
    request: Request<Incoming>,
) -> impl Future<Output = Response<ProxyResponseBody>> {
    let (mut parts, body) = request.into_parts();
    async move {
        let in_flight = ActiveRequestGuard {
            link: downstream.link.clone(),
            _gauge: downstream.counters.track_request(),
        };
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
            let result = handle(&downstream, &mut parts, guard.state, &info, guard.route).await;
            (guard.finish(&result), result)
        };
        let policies = state.policies.take();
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
        let policies = policies
            .map(|policies| policies.apply(&info.method, &mut response))
            .unwrap_or_default();
        let reporter = route.map(|route| TruncationReporter {
            downstream,
            request: info,
            counters: route.counters,
            status,
            has_span,
        });
        response.map(|content| ProxyResponseBody::new(content, reporter, policies, in_flight))
    }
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
        if let Err(ErrorCause::Rejected(rejection)) = result {
            self.counters().record_rejection(rejection.kind);
        }
        if let Err(cause) = result {
            self.state.fail_attempt(cause.status(), cause);
        }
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
        let counters = self.counters();
        counters.record(status, elapsed);
        self.state.record_mesh_call(self.route.as_ref());
        let (instance, attempts) = (self.instance(), self.state.attempts);
        proxy.spans.record(
            self.info,
            &SpanOutcome { counters, instance, status, elapsed, attempts, cause },
        )
    }

    fn counters(&self) -> &RouteCounters {
        let target = self.route.as_ref().map(|route| &*route.counters);
        target.or(self.state.counters.as_deref()).unwrap_or(&self.downstream.proxy.traffic.unrouted)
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
        let status = abandoned.status();
        self.record(status, Some((AbandonedRequest::CODE, &abandoned)));
        self.state.fail_attempt(status, &"the client gave up waiting for the response");
    }
}

/// Routes and sends the request, and returns the response. Leaves the most recent route match in
/// `last_route`.
async fn handle(
    downstream: &Downstream,
    parts: &mut Parts,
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
    let SanitizedRequest { mut host, is_forwarded } =
        sanitize(parts, limits, downstream.is_trusted)?;
    state.set_target(&host, is_forwarded || downstream.is_public);
    info.trace.inject(&mut parts.headers);
    let route = match dispatch(downstream, parts, &mut host, state, info).await? {
        Destination::Cluster(route) => last_route.insert(route),
        Destination::Gateway(mut response) => {
            state.discard_body().await;
            if state.must_close() {
                response
                    .headers_mut()
                    .insert(header::CONNECTION, HeaderValue::from_static("close"));
            }
            return Ok(*response);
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
    let accepts_trailers = parts.headers.contains_key(header::TE);
    let mut revocation = state.mesh.as_ref().map(|pass| pass.revocation());
    let mut outbound =
        OutboundRequest::new(parts, host, state, info, downstream, upgrade.is_some());
    let call_deadline = outbound.start_call(route, info.started_at, timeout);
    let timeout = call_deadline.map(RouteTimeout::Total).or(timeout);
    let deadline =
        timeout.and_then(|timeout| RequestDeadline::new(timeout, info.started_at, &progress));

    let result = {
        let mut exchange = pin!(outbound.exchange(route, downstream));
        let exchange = pin!(poll_fn(|cx| match exchange.as_mut().poll(cx) {
            Poll::Ready(result) => Poll::Ready(Some(result)),
            Poll::Pending =>
                revocation.as_mut().map_or(Poll::Pending, |it| it.as_mut().poll(cx).map(|()| None)),
        }));
        match &deadline {
            None => Ok(exchange.await),
            Some(deadline) => {
                let result = downstream.timer.timeout_at(|| deadline.for_head(), exchange).await;
                result.ok_or(deadline.timeout().duration())
            }
        }
    };
    if matches!(result, Ok(None)) {
        outbound.state.counted_attempt = None;
    }
    // The service may have acted on a revoked request, so this is not a denial.
    let revoked = || Err(route.invalid_response(REVOKED_MESSAGE.into()));
    let result = result.map(|result| result.unwrap_or_else(revoked)).unwrap_or_else(|after| {
        // A request that timed out while held reports the cause of the hold, since no endpoint was
        // slow.
        let Some(hold_cause) = outbound.state.hold_cause.take() else {
            let service = route.service().to_owned();
            return Err(match call_deadline {
                Some(_) => ErrorCause::DeadlineExceeded { service, after },
                None => ErrorCause::Timeout { service, after },
            });
        };
        outbound.state.attempts.hold_time = after;
        Err(*hold_cause)
    });
    progress.check_length()?;
    let (response, lease) = result.map_err(|cause| {
        let cause = reported_cause(cause, outbound.interrupted.take());
        // An invalid request body may be the real cause of the upstream failure.
        let rejection = downstream.link.as_ref().and_then(|link| link.body_error(request_number));
        rejection.map_or(cause, ErrorCause::BadRequest)
    })?;
    if response.status() == StatusCode::SWITCHING_PROTOCOLS {
        return switch_protocols(downstream, state, route, response, upgrade, revocation);
    }
    let (mut parts, body) = response.into_parts();
    parts.version = Version::HTTP_11;
    strip_response(&mut parts).map_err(|error| route.invalid_response(error.to_string()))?;
    if state.must_close() {
        // The response came early, so the rest of the request body may never be read.
        parts.headers.insert(header::CONNECTION, HeaderValue::from_static("close"));
    }
    let content_type = parts.headers.get(header::CONTENT_TYPE).map(HeaderValue::as_bytes);
    let has_grpc_deadline = call_deadline.is_some() && content_type.is_some_and(is_grpc);
    let deadline = deadline
        .filter(|_| has_grpc_deadline || !has_stream_type(&parts.headers, &header::CONTENT_TYPE));
    let is_endless =
        content_type.is_some_and(|media_type| is_endless(info.method.as_str(), media_type));
    let drain_timer = is_endless.then(|| lease.drain_timer());
    let has_grpc_trailers =
        downstream.link.is_none() && content_type.is_some_and(has_grpc_trailers);
    let is_chunked = !parts.headers.contains_key(header::CONTENT_LENGTH) && is_unsized(&body);
    let mut body = UpstreamBody::new(body, lease, progress, deadline, drain_timer);
    body.revocation = revocation;
    body.counted_attempt = state.counted_attempt.take();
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
        (
            ErrorCause::DeadlineExceeded { .. }
            | ErrorCause::Timeout { .. }
            | ErrorCause::UpstreamFailed { .. },
            _,
        )
        | (_, None) => last,
        (_, Some(earlier)) => *earlier,
    }
}

/// Returns whether the response may stay idle for a long time. Many servers send no head before the
/// first event.
fn is_stream_request(headers: &HeaderMap) -> bool {
    has_stream_type(headers, &header::ACCEPT) || has_stream_type(headers, &header::CONTENT_TYPE)
}

fn has_stream_type(headers: &HeaderMap, name: &HeaderName) -> bool {
    headers.get(name).is_some_and(|value| is_stream(value.as_bytes()))
}

/// Builds the 101 response for an accepted upgrade, and starts a tunnel between the two
/// connections.
fn switch_protocols(
    downstream: &Downstream,
    state: &mut RequestState,
    route: &RouteMatch,
    mut response: Response<Incoming>,
    upgrade: Option<OnUpgrade>,
    revocation: Option<Revocation>,
) -> Result<Response<ResponseContent>, ErrorCause> {
    let (Some(client), Some(link)) = (upgrade, &downstream.link) else {
        return Err(
            route.invalid_response("it switched protocols without an upgrade request".into())
        );
    };
    let endpoint = hyper::upgrade::on(&mut response);
    let permit = state.policies.as_mut().and_then(|policies| policies.permit.take());
    tunnel::spawn(
        &downstream.tunnels,
        client,
        endpoint,
        revocation,
        (downstream.counters.track_request(), permit),
    );
    link.resolve_upgrade(state.number, UpgradeStatus::Accepted);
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

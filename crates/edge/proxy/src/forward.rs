//! One request's way: sanitize → route → pick → send → answer.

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

use crate::abandoned::Abandoned;
use crate::answer::answer;
use crate::asked::Asked;
use crate::deadline::Deadline;
use crate::downstream::Downstream;
use crate::expectation::hear_interim;
use crate::hold::{Failed, Hope, Wait, take_patience};
use crate::index;
use crate::link::Upgrade;
use crate::pool::{Lease, Unavailable, Want};
use crate::request_body::{Kept, RequestBody};
use crate::response_body::{Content, InFlight, ResponseBody, UpstreamBody};
use crate::sanitize::{
    Sanitized, X_FORWARDED_FOR, X_FORWARDED_HOST, X_FORWARDED_PROTO, sanitize, strip_response,
};
use crate::sequel::Sequel;
use crate::snapshot::{Picked, Snapshot};
use crate::spans::{End, Request as Begun};
use crate::traffic::Tally;
use crate::tunnel;

/// How many endpoints are tried before a request is given up, while none has seen any of it.
const ENDPOINTS_MAX: usize = 3;

const GRPC_TIMEOUT: HeaderName = HeaderName::from_static("grpc-timeout");

pub(crate) async fn forward(
    downstream: Arc<Downstream>,
    request: Request<Incoming>,
) -> Response<ResponseBody> {
    let in_flight =
        InFlight { link: downstream.link.clone(), _held: downstream.counters.requested() };
    let (parts, body) = request.into_parts();
    let mut asked = Asked::new(&parts, body, &downstream);
    let number = asked.number;
    let begun = begin(&downstream, &parts);
    let mut way = None;
    let (has_span, handled) = {
        let open =
            Open { downstream: &downstream, begun: &begun, asked: &mut asked, way: &mut way };
        let handled = handle(&downstream, parts, open.asked, &begun, open.way).await;
        (open.close(&handled), handled)
    };
    let (mut response, status) = match handled {
        Ok(response) => {
            let status = response.status();
            (response, status.as_u16())
        }
        Err(cause) => {
            tracing::debug!(listener = &*downstream.listener, %cause, "request not served");
            let manner = asked.manner(&cause, downstream.peer).await;
            (answer(&cause, manner), cause.status())
        }
    };
    // After an accepted upgrade this changes nothing.
    if let Some(link) = &downstream.link {
        link.answer_upgrade(number, Upgrade::Declined);
        link.interim.finish(number).await;
    }
    downstream.counters.answered(status);
    if status >= 500 {
        begun.trace.name_in(response.headers_mut());
    }
    let sequel =
        way.map(|way| Sequel { downstream, request: begun, tally: way.tally, status, has_span });
    response.map(|content| ResponseBody::new(content, sequel, in_flight))
}

/// Notes what its span will say of a request.
fn begin(downstream: &Downstream, parts: &Parts) -> Begun {
    let (begun, shared) = (Instant::now(), &downstream.shared);
    let trace = shared.spans.trace(&parts.headers, begun, || shared.random());
    Begun { begun, method: parts.method.clone(), uri: parts.uri.clone(), trace }
}

/// A request that is not counted yet. The library drops it when its client leaves, and it is counted then.
struct Open<'a> {
    downstream: &'a Downstream,
    begun: &'a Begun,
    asked: &'a mut Asked,
    way: &'a mut Option<Way>,
}

impl Open<'_> {
    /// Its answer begins; whether it has a span.
    fn close(self, handled: &Result<Response<Content>, ErrorCause>) -> bool {
        let has_span = match handled {
            Ok(response) => self.tell(response.status().as_u16(), None),
            Err(cause) => self.tell(cause.status(), Some((cause.code(), cause))),
        };
        std::mem::forget(self);
        has_span
    }

    /// Counts it, and makes its span if it is to have one.
    fn tell(&self, status: u16, cause: Option<(&'static str, &dyn Display)>) -> bool {
        let shared = &self.downstream.shared;
        let took = self.begun.begun.elapsed();
        let tally = self.way.as_ref().map_or(&shared.traffic.stray, |way| &*way.tally);
        tally.count(status, took);
        let (instance, course) = (self.instance(), self.asked.course);
        shared.spans.end(self.begun, &End { tally, instance, status, took, course, cause })
    }

    fn instance(&self) -> Option<&str> {
        Some(self.way.as_ref()?.instance(self.asked.course.endpoint?))
    }
}

impl Drop for Open<'_> {
    #[cold]
    fn drop(&mut self) {
        let begun = self.begun.begun;
        if self.asked.held.is_some() {
            self.asked.course.held = begun.elapsed();
        }
        let half_closed = self.downstream.link.as_ref().and_then(|link| link.half_closed());
        let abandoned = Abandoned {
            asked: self.asked,
            service: self.way.as_ref().map_or("", Way::service),
            instance: self.instance(),
            begun,
            left: half_closed.unwrap_or_else(Instant::now),
        };
        self.tell(abandoned.status(), Some((Abandoned::CODE, &abandoned)));
    }
}

/// Has the request answered. `found` is the way that it went last.
async fn handle(
    downstream: &Downstream,
    mut parts: Parts,
    asked: &mut Asked,
    begun: &Begun,
    found: &mut Option<Way>,
) -> Result<Response<Content>, ErrorCause> {
    let number = asked.number;
    let mut is_websocket = false;
    if let Some(link) = &downstream.link {
        if let Some(refusal) = link.head_refusal(number) {
            return Err(refusal.into());
        }
        is_websocket = link.is_upgrade_asked(number);
    }
    let limits = downstream.shared.options.limits;
    let Sanitized { host, is_forwarded } = sanitize(&mut parts, limits, downstream.is_trusted)?;
    asked.on_behalf(&host, is_forwarded);
    begun.trace.tell(&mut parts.headers);
    let way = match Way::find(downstream, &parts.uri, &host) {
        Ok(way) => found.insert(way),
        Err(cause) => return index::instead_of(cause, &parts, &host, asked, downstream),
    };
    let upgrade = match parts.extensions.remove::<OnUpgrade>() {
        upgrade @ Some(_) if is_websocket => upgrade,
        _ => None,
    };
    let is_stream = asks_for_stream(&parts.headers);
    asked.may_be_silent = is_stream && !parts.headers.contains_key(GRPC_TIMEOUT);
    let progress = asked.progress.clone();
    let timeout = way.timeout.filter(|_| !is_stream);
    let deadline = timeout.and_then(|timeout| Deadline::new(timeout, begun.begun, &progress));
    let accepts_trailers = parts.headers.contains_key(header::TE);
    let method = parts.method.clone();
    let mut outbound = Outbound::new(parts, host, asked, downstream, upgrade.is_some());

    let answered = {
        let exchange = pin!(outbound.exchange(way, downstream));
        match &deadline {
            None => Ok(exchange.await),
            Some(deadline) => {
                let answered = downstream.alarm.before(|| deadline.for_head(), exchange).await;
                answered.ok_or(deadline.timeout().duration())
            }
        }
    };
    let answered = answered.unwrap_or_else(|after| {
        // Who was held all the time was never at an endpoint that could be late.
        let Some(held) = outbound.asked.held.take() else {
            return Err(ErrorCause::Timeout { service: way.service().to_owned(), after });
        };
        outbound.asked.course.held = after;
        Err(held)
    });
    let (response, lease) = answered.map_err(|cause| {
        let cause = reported_cause(cause, outbound.interrupted.take());
        // The endpoint's failure may only be the echo of the client's.
        let refusal = downstream.link.as_ref().and_then(|link| link.body_refusal(number));
        refusal.map_or(cause, ErrorCause::BadRequest)
    })?;
    if response.status() == StatusCode::SWITCHING_PROTOCOLS {
        return switch(downstream, number, way, response, upgrade);
    }
    let (mut parts, body) = response.into_parts();
    parts.version = Version::HTTP_11;
    strip_response(&mut parts).map_err(|fault| way.broke_off(fault.to_string()))?;
    if asked.closes() {
        // An early answer: what is left of the request may or may not be read.
        parts.headers.insert(header::CONNECTION, HeaderValue::from_static("close"));
    }
    let deadline = deadline.filter(|_| !is_stream_in(&parts.headers, &header::CONTENT_TYPE));
    let content_type = parts.headers.get(header::CONTENT_TYPE).map(HeaderValue::as_bytes);
    let is_endless = content_type.is_some_and(|media_type| is_endless(method.as_str(), media_type));
    let departure = is_endless.then(|| lease.departure());
    let has_grpc_trailers =
        downstream.link.is_none() && content_type.is_some_and(has_grpc_trailers);
    let is_chunked = !parts.headers.contains_key(header::CONTENT_LENGTH) && is_unsized(&body);
    let mut body = UpstreamBody::new(body, lease, progress, deadline, departure);
    if let Some(link) = asked.http11.as_ref().filter(|_| accepts_trailers && is_chunked) {
        body.leave_trailers_in(link.trailers.clone());
    }
    if has_grpc_trailers {
        body = body.with_grpc_trailers();
    }
    Ok(Response::from_parts(parts, Content::Upstream(body)))
}

/// A request must not be reported as unsent if an earlier, `interrupted` attempt may have reached an instance.
fn reported_cause(last: ErrorCause, interrupted: Option<Box<ErrorCause>>) -> ErrorCause {
    match (&last, interrupted) {
        (ErrorCause::Timeout { .. } | ErrorCause::UpstreamFailed { .. }, _) | (_, None) => last,
        (_, Some(earlier)) => *earlier,
    }
}

fn is_unsized(body: &impl Body) -> bool {
    !body.is_end_stream() && body.size_hint().exact().is_none()
}

/// Whether the answer may have nothing to say for long. Many servers send not even its head before the
/// first event.
fn asks_for_stream(headers: &HeaderMap) -> bool {
    is_stream_in(headers, &header::ACCEPT) || is_stream_in(headers, &header::CONTENT_TYPE)
}

fn is_stream_in(headers: &HeaderMap, name: &HeaderName) -> bool {
    headers.get(name).is_some_and(|value| is_stream(value.as_bytes()))
}

/// Where a request goes, by the configuration that was the newest when it was asked.
struct Way {
    snapshot: Arc<Snapshot>,
    cluster: ClusterIndex,
    timeout: Option<RouteTimeout>,
    /// Where it is counted.
    tally: Arc<Tally>,
}

impl Way {
    fn find(downstream: &Downstream, uri: &Uri, host: &HeaderValue) -> Result<Self, ErrorCause> {
        let snapshot = downstream.shared.snapshot.load_full();
        // `OPTIONS *` has no path to normalize.
        let normal = if uri.path() == "*" { "*".into() } else { normalize(uri.path())? };
        let path = as_matched(&normal);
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
        table.check_slashes(host.name(), &normal, route)?;
        let cluster = route.pick(downstream.shared.random()).ok_or_else(no_route)?;
        let timeout = route.timeout;
        let tally = snapshot.tally(cluster, &route.name).clone();
        Ok(Self { snapshot, cluster, timeout, tally })
    }

    /// The endpoint whose turn it is.
    fn pick(&self) -> Result<Picked<'_>, Failed> {
        self.snapshot.pick(self.cluster)
    }

    fn service(&self) -> &str {
        &self.snapshot.config.cluster(self.cluster).service
    }

    /// The endpoint at a place of the cluster.
    fn instance(&self, place: usize) -> &str {
        &self.snapshot.config.cluster(self.cluster).endpoints[place].instance
    }

    /// Whoever answered did it in a way that can't be passed on.
    fn broke_off(&self, reason: String) -> ErrorCause {
        let service = self.service().to_owned();
        ErrorCause::UpstreamFailed { service, instance: "the instance".into(), reason }
    }

    /// How many endpoints may be tried.
    fn endpoints_max(&self) -> usize {
        self.snapshot.config.cluster(self.cluster).endpoints.len().min(ENDPOINTS_MAX)
    }
}

/// A request on its way out, kept so that it can be sent again while that is safe.
struct Outbound<'a> {
    method: Method,
    uri: Uri,
    headers: HeaderMap,
    host: HeaderValue,
    asked: &'a mut Asked,
    is_upgrade: bool,
    /// Whether it may be sent although an endpoint may have seen it.
    is_repeatable: bool,
    /// What went out of the body, for an endpoint that may say that it did nothing with it.
    kept: Option<Kept>,
    want: Want,
    /// The failure of an attempt that was retried although an instance may have received it.
    interrupted: Option<Box<ErrorCause>>,
}

impl<'a> Outbound<'a> {
    fn new(
        parts: Parts,
        host: HeaderValue,
        asked: &'a mut Asked,
        downstream: &Downstream,
        is_upgrade: bool,
    ) -> Self {
        let mut headers = parts.headers;
        // What is there comes from a trusted proxy. Beside its `Forwarded` ours would be another story.
        if !headers.contains_key(header::FORWARDED) {
            headers.entry(X_FORWARDED_FOR).or_insert_with(|| downstream.peer_name.clone());
            let http = HeaderValue::from_static("http");
            headers.entry(X_FORWARDED_PROTO).or_insert(http);
            headers.entry(X_FORWARDED_HOST).or_insert_with(|| host.clone());
        }
        // Only what changes nothing (RFC 9110 §9.2.1): a DELETE that is done twice answers 404.
        let is_repeatable = asked.progress.is_empty() && !is_upgrade && parts.method.is_safe();
        let want = if is_repeatable { Want::Any } else { Want::Sound };
        let Parts { method, uri, .. } = parts;
        Self {
            method,
            uri,
            headers,
            host,
            asked,
            is_upgrade,
            is_repeatable,
            kept: None,
            want,
            interrupted: None,
        }
    }

    /// Sends the request to an endpoint of the cluster and waits for the head of its answer.
    ///
    /// While no endpoint has seen any of it, and another may soon be there, it is held and its way is
    /// found anew.
    async fn exchange(
        &mut self,
        way: &mut Way,
        downstream: &Downstream,
    ) -> Result<(Response<Incoming>, Lease), ErrorCause> {
        let mut wait = downstream.shared.hold.wait(&downstream.tunnels);
        if let Some(max) = take_patience(&mut self.headers) {
            wait.shorten(max);
        }
        loop {
            let Failed { cause, hope } = match self.try_endpoints(way, downstream, &mut wait).await
            {
                Ok(answered) => return Ok(answered),
                Err(failed) => failed,
            };
            self.asked.held = Some(cause.clone());
            let since = Instant::now();
            // Apart, since hardly any request needs the room for it.
            let is_worth_it = Box::pin(wait.is_worth_it(way.snapshot.number, hope)).await;
            self.asked.held = None;
            self.asked.course.held += since.elapsed();
            if !is_worth_it {
                return Err(cause);
            }
            self.asked.course.endpoint = None;
            *way = Way::find(downstream, &self.uri, &self.host)?;
        }
    }

    /// Tries one endpoint after the other. One that takes no connection is passed over. A request that
    /// went out on a used connection and met its end is sent once more on a new one, to the next
    /// endpoint, if none saw it or it is repeatable.
    async fn try_endpoints(
        &mut self,
        way: &Way,
        downstream: &Downstream,
        wait: &mut Wait<'_>,
    ) -> Result<(Response<Incoming>, Lease), Failed> {
        let mut endpoints_left = way.endpoints_max();
        loop {
            let picked = way.pick()?;
            self.asked.course.endpoint = Some(picked.place);
            wait.turn().await;
            let failed = match picked.bucket.lease(self.want).await {
                Ok(mut lease) => {
                    wait.leave();
                    let may_repeat = lease.is_reused() && self.want != Want::New;
                    match self.send(&picked, &mut lease, may_repeat).await {
                        Ok(response) => return Ok((response, lease)),
                        Err(failed) if failed.hope == Hope::None => return Err(failed),
                        Err(failed) => {
                            downstream.counters.retried();
                            self.asked.course.retries += 1;
                            // If the endpoint is dying, a new connection would end like this one.
                            self.want = Want::New;
                            if may_repeat {
                                continue;
                            }
                            failed
                        }
                    }
                }
                Err(Unavailable::Overloaded) => picked.overloaded(),
                Err(unavailable) => picked.refused(unavailable.to_string()),
            };
            tracing::debug!(cause = %failed.cause, "endpoint passed over");
            endpoints_left = endpoints_left.saturating_sub(1);
            if endpoints_left == 0 || picked.bucket.visits().is_closed() {
                return Err(failed);
            }
        }
    }

    /// Sends the request on this connection. There is no hope left when the endpoint may have got it,
    /// unless it can be repeated.
    async fn send(
        &mut self,
        to: &Picked<'_>,
        lease: &mut Lease,
        may_repeat: bool,
    ) -> Result<Response<Incoming>, Failed> {
        let is_repeatable = may_repeat && self.is_repeatable;
        let may_be_unprocessed = to.bucket.protocol() == UpstreamProtocol::Http2;
        let request = self.request(to, is_repeatable || may_be_unprocessed)?;
        let mut error = match lease.send(request).await {
            Ok(response) => {
                if response.status().is_server_error() {
                    // Triggers its health checks, which run only rarely while they pass.
                    to.tell_failure();
                }
                return Ok(response);
            }
            Err(error) => error,
        };
        let cause = failure(to, error.error());
        match error.take_message() {
            // None of it was sent.
            Some(request) => self.take_back(request),
            None if is_unprocessed(error.error()) && self.rewind() => {}
            None if is_repeatable && is_connection_end(error.error()) => {
                self.interrupted = Some(Box::new(cause.clone()));
            }
            None => {
                if is_connection_end(error.error()) {
                    to.tell_failure();
                }
                return Err(cause.into());
            }
        }
        lease.retire();
        if !may_repeat {
            to.tell_failure();
        }
        Err(Failed { cause, hope: to.bucket.hope() })
    }

    /// The request as the endpoint is to get it. It is given away unless `keep`.
    fn request(&mut self, to: &Picked<'_>, keep: bool) -> Result<Request<RequestBody>, ErrorCause> {
        let mut body = self.asked.body.take().unwrap_or_else(RequestBody::empty);
        if keep {
            self.kept = body.keep().or(self.kept.take());
        }
        // An HTTP/2 client may announce both a length and trailers. HTTP/1.1 has trailers only after chunks.
        let has_trailers = self.headers.contains_key(header::TRAILER)
            && !self.asked.is_http1
            && !body.is_end_stream();
        let is_chunked = is_unsized(&body) || has_trailers;
        let mut request = Request::new(body);
        hear_interim(&mut request, self.asked);
        *request.method_mut() = self.method.clone();
        let headers = if keep { self.headers.clone() } else { std::mem::take(&mut self.headers) };
        *request.headers_mut() = headers;
        if to.bucket.protocol() == UpstreamProtocol::Http2 {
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
            // Without it the library drops the body of a GET.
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

    /// The request was not sent at all.
    fn take_back(&mut self, request: Request<RequestBody>) {
        let (parts, mut body) = request.into_parts();
        body.leave_trailers_in(None);
        self.headers = parts.headers;
        self.asked.body = Some(body);
    }

    /// Makes the request whole again after it was sent. False when too much of its body is gone.
    fn rewind(&mut self) -> bool {
        if let Some(kept) = &self.kept {
            self.asked.body = kept.again();
        }
        self.asked.progress.is_empty() || self.asked.body.is_some()
    }

    fn absolute_uri(&self) -> Result<Uri, ErrorCause> {
        let mut parts = self.uri.clone().into_parts();
        parts.scheme = Some(Scheme::HTTP);
        let authority = Authority::try_from(self.host.as_bytes());
        parts.authority = Some(authority.map_err(|_| BadRequestError::HostInvalid)?);
        Uri::from_parts(parts).map_err(|_| BadRequestError::TargetInvalid.into())
    }
}

fn failure(picked: &Picked<'_>, error: &hyper::Error) -> ErrorCause {
    let mut reason = error.to_string();
    if let Some(source) = std::error::Error::source(error) {
        reason = format!("{reason}: {source}");
    }
    let (service, instance) = (picked.cluster.service.clone(), picked.instance.to_owned());
    ErrorCause::UpstreamFailed { service, instance, reason }
}

/// Whether the endpoint says that it did nothing with the request, which may then be sent again whatever
/// it is for (RFC 9113 §8.7): by a GOAWAY that leaves it out, or by refusing its stream.
fn is_unprocessed(error: &hyper::Error) -> bool {
    let source = std::error::Error::source(error).and_then(|source| source.downcast_ref());
    source.is_some_and(|error: &h2::Error| {
        error.is_remote()
            && (error.is_go_away() || error.reason() == Some(h2::Reason::REFUSED_STREAM))
    })
}

/// Whether the connection ended rather than the answer being unreadable.
fn is_connection_end(error: &hyper::Error) -> bool {
    let source = std::error::Error::source(error);
    let is_io = source.is_some_and(<dyn std::error::Error>::is::<std::io::Error>);
    error.is_canceled() || error.is_closed() || error.is_incomplete_message() || is_io
}

/// Answers a granted upgrade and joins the two connections.
fn switch(
    downstream: &Downstream,
    number: u64,
    way: &Way,
    mut response: Response<Incoming>,
    upgrade: Option<OnUpgrade>,
) -> Result<Response<Content>, ErrorCause> {
    let (Some(client), Some(link)) = (upgrade, &downstream.link) else {
        return Err(way.broke_off("it switched protocols unasked".into()));
    };
    let endpoint = hyper::upgrade::on(&mut response);
    tunnel::join(&downstream.tunnels, client, endpoint, downstream.counters.requested());
    link.answer_upgrade(number, Upgrade::Accepted);
    let (mut parts, _) = response.into_parts();
    strip_response(&mut parts).map_err(|fault| way.broke_off(fault.to_string()))?;
    parts.headers.insert(header::CONNECTION, HeaderValue::from_static("upgrade"));
    parts.headers.insert(header::UPGRADE, HeaderValue::from_static("websocket"));
    Ok(Response::from_parts(parts, Content::Own(None)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn requests_are_small_futures() {
        fn size<F: std::future::Future>(
            _: impl Fn(Arc<Downstream>, Request<Incoming>) -> F,
        ) -> usize {
            std::mem::size_of::<F>()
        }
        let size = size(forward);
        assert!(size <= 4096, "a request's future takes {size} bytes");
    }
}

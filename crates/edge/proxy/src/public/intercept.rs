//! The responses that a public listener gives before routing.

use bytes::Bytes;
use http::header::{CONNECTION, CONTENT_TYPE, LOCATION, RETRY_AFTER};
use http::request::Parts;
use http::{HeaderName, HeaderValue, Method, Response, StatusCode};
use synod_routing::{INTERNAL_LISTENER, RequestHost};

use crate::ListenerScheme;
use crate::downstream::Downstream;
use crate::response_body::ResponseContent;
use crate::sanitize::X_FORWARDED_PROTO;

const HEALTH_PATH: &str = "/.well-known/synod/health";
/// RFC 8555 §8.3.
const CHALLENGE_PREFIX: &str = "/.well-known/acme-challenge/";

/// Returns the listener's own response to a sanitized request, or `None` to route it.
pub(crate) fn intercept(
    downstream: &Downstream,
    parts: &Parts,
    host: &HeaderValue,
) -> Option<Response<ResponseContent>> {
    let (proxy, path) = (&downstream.proxy, parts.uri.path());
    let (snapshot, listeners) = (proxy.snapshot.load(), &proxy.options.public_listeners);
    let reply = |status, text: &str, header| Some(text_response(parts, status, text, header));
    // The fallback proxy has no listeners of its own, and must not look healthy.
    if path == HEALTH_PATH && !listeners.0.is_empty() {
        return reply(StatusCode::OK, "ok\n", None);
    }
    if let Some(token) = path.strip_prefix(CHALLENGE_PREFIX)
        && let Some(response) = snapshot.credentials.challenges.get(token)
    {
        return reply(StatusCode::OK, response, None);
    }
    let requests = downstream.client.as_ref().map_or(0, |client| client.address_requests());
    if requests > proxy.options.per_address_max {
        let text = "this address has too many requests in flight\n";
        return reply(StatusCode::TOO_MANY_REQUESTS, text, Some((RETRY_AFTER, 1.into())));
    }
    // Routing rejects an invalid host.
    let host = RequestHost::parse(host.to_str().ok()?).ok()?;
    let (name, config) = (host.name(), &snapshot.config);
    match &downstream.tls {
        Some(session) if !proxy.tls.covers(session, name, config.wants_client_cert(name)) => {
            let text = "this connection cannot serve this host; open a new one\n";
            let close = (CONNECTION, HeaderValue::from_static("close"));
            reply(StatusCode::MISDIRECTED_REQUEST, text, downstream.link.is_some().then_some(close))
        }
        None if config.is_tls_host(name) && !was_https(parts) => {
            let target = parts.uri.path_and_query().map_or("/", |target| target.as_str());
            let url = https_url(&host, listeners.port(ListenerScheme::Https), target);
            let location = HeaderValue::try_from(url).ok().map(|url| (LOCATION, url));
            reply(StatusCode::PERMANENT_REDIRECT, "", location)
        }
        _ => None,
    }
}

/// Responds to the readiness probe of a gateway on Kubernetes.
pub(crate) fn internal_health(
    downstream: &Downstream,
    parts: &Parts,
) -> Option<Response<ResponseContent>> {
    let is_probe = &*downstream.listener == INTERNAL_LISTENER && parts.uri.path() == HEALTH_PATH;
    let is_ready = is_probe && downstream.proxy.snapshot.load().config.has_internal_hosts();
    is_ready.then(|| text_response(parts, StatusCode::OK, "ok\n", None))
}

/// Returns whether a trusted proxy has terminated TLS. Other peers' headers are already removed.
fn was_https(parts: &Parts) -> bool {
    parts.headers.get(X_FORWARDED_PROTO).is_some_and(|scheme| scheme == "https")
}

/// A client that used port 80 is sent to port 443, since a load balancer may map both to others.
fn https_url(host: &RequestHost<'_>, https_port: Option<u16>, target: &str) -> String {
    let target = if target.starts_with('/') { target } else { "/" };
    match (host.port(), https_port) {
        (None | Some(80), _) | (_, None | Some(443)) => format!("https://{}{target}", host.name()),
        (_, Some(port)) => format!("https://{}:{port}{target}", host.name()),
    }
}

fn text_response(
    request: &Parts,
    status: StatusCode,
    text: &str,
    header: Option<(HeaderName, HeaderValue)>,
) -> Response<ResponseContent> {
    let has_body = request.method != Method::HEAD && !text.is_empty();
    let body = has_body.then(|| Bytes::copy_from_slice(text.as_bytes()));
    let mut response = Response::new(ResponseContent::Local(body));
    *response.status_mut() = status;
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static("text/plain"));
    response.headers_mut().extend(header);
    response
}

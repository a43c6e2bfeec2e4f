//! Serves a route that calls several services and joins their responses into one JSON object.
//!
//! The calls are part of the request's future, so they are cancelled with it.

use std::fmt::Display;
use std::time::Duration;

use futures_util::stream::{FuturesUnordered, StreamExt};
use http::request::Parts;
use http::{HeaderMap, HeaderName, HeaderValue, Method, Response, StatusCode, Uri, header};
use serde_json::value::RawValue;
use synod_policy::{AggregatePlan, PlannedPart, TemplateValueError, failed_part_status};
use synod_routing::{ErrorCause, HttpRoute, RouteTimeout, as_matched};

use crate::proxy_state::ProxyState;
use crate::resilience::{TIMEOUT_MS, caller_timeout};
use crate::response_body::ResponseContent;
use crate::spans::RequestInfo;
use crate::subrequest::Subrequest;

/// Maximum size of one part's response.
const PART_BYTES_MAX: usize = 1024 * 1024;

const MISSING_PARTS: HeaderName = HeaderName::from_static("synod-missing-parts");
const JSON: HeaderValue = HeaderValue::from_static("application/json");

/// Besides `If-*` and `Content-*`, the headers that describe only the client's own exchange.
const DROPPED_HEADERS: [&str; 11] = [
    "expect",
    "grpc-timeout",
    "range",
    "synod-hold-ms",
    "te",
    "trailer",
    "transfer-encoding",
    "upgrade",
    "x-http-method",
    "x-http-method-override",
    "x-method-override",
];

pub(crate) async fn aggregate(
    proxy: &ProxyState,
    route: &HttpRoute,
    plan: &AggregatePlan,
    request: &Parts,
    info: &RequestInfo,
) -> Result<Response<ResponseContent>, ErrorCause> {
    if !matches!(request.method, Method::GET | Method::HEAD) {
        let mut response = Response::new(ResponseContent::Local(None));
        *response.status_mut() = StatusCode::METHOD_NOT_ALLOWED;
        response.headers_mut().insert(header::ALLOW, HeaderValue::from_static("GET, HEAD"));
        return Ok(response);
    }
    let deadline = caller_timeout(&request.headers)
        .into_iter()
        .chain(route.spec.policies.resilience.deadline)
        .min();
    let aggregation =
        Aggregation { proxy, route, info, headers: part_headers(&request.headers), deadline };
    let values = aggregation.call_all(plan.parts(), &as_matched(request.uri.path())).await?;
    let has_body = request.method == Method::GET;
    Ok(join(plan.parts(), values).map(|body| ResponseContent::Local(has_body.then(|| body.into()))))
}

struct Aggregation<'a> {
    proxy: &'a ProxyState,
    route: &'a HttpRoute,
    info: &'a RequestInfo,
    headers: HeaderMap,
    deadline: Option<Duration>,
}

impl Aggregation<'_> {
    /// Calls each part as soon as the parts that it refers to have arrived. The dependents of a
    /// missing part are therefore never called.
    async fn call_all(
        &self,
        parts: &[PlannedPart],
        path: &str,
    ) -> Result<Vec<Option<Box<RawValue>>>, ErrorCause> {
        let mut values = vec![None; parts.len()];
        let mut waiting: Vec<usize> = (0..parts.len()).collect();
        let mut calls = FuturesUnordered::new();
        loop {
            let is_ready =
                |index: &mut usize| parts[*index].dependencies().all(|it| values[it].is_some());
            for index in waiting.extract_if(.., is_ready) {
                let target = parts[index].target(path, &values);
                calls.push(async move { (index, self.call(&parts[index], target).await) });
            }
            match calls.next().await {
                Some((index, Ok(value))) => values[index] = Some(value),
                Some((index, Err(cause))) if parts[index].spec.optional => {
                    tracing::debug!(%cause, "omitting an optional part");
                }
                Some((_, Err(cause))) => return Err(cause),
                None => return Ok(values),
            }
        }
    }

    async fn call(
        &self,
        part: &PlannedPart,
        target: Result<String, TemplateValueError>,
    ) -> Result<Box<RawValue>, ErrorCause> {
        let failed = |status, reason: &dyn Display| ErrorCause::PartFailed {
            part: part.name.clone(),
            status,
            reason: reason.to_string(),
        };
        let target =
            target.map_err(|error| failed(if error.is_capture { 400 } else { 502 }, &error))?;
        let uri = Uri::try_from(&target).map_err(|error| failed(502, &error))?;
        self.route
            .check_call(&part.spec.call, &target)
            .map_err(|error| failed(error.status(), &error))?;
        let response =
            self.send(part, uri).await.map_err(|cause| failed(cause.status(), &cause))?;
        match response.status().as_u16() {
            204 => Ok(RawValue::NULL.to_owned()),
            200..300 => serde_json::from_slice(response.body())
                .map_err(|error| failed(502, &format!("its response is not JSON: {error}"))),
            status => {
                Err(failed(failed_part_status(status), &format!("it returned status {status}")))
            }
        }
    }

    async fn send(
        &self,
        part: &PlannedPart,
        uri: Uri,
    ) -> Result<Response<bytes::Bytes>, ErrorCause> {
        let timeout = self.route.timeout.map_or(Duration::MAX, RouteTimeout::duration);
        let total = self.deadline.unwrap_or(timeout).min(timeout);
        let remaining = total.saturating_sub(self.info.started_at.elapsed());
        let mut headers = self.headers.clone();
        if self.deadline.is_some() {
            headers.insert(
                TIMEOUT_MS,
                u64::try_from(remaining.as_millis()).unwrap_or(u64::MAX).into(),
            );
        }
        let request = Subrequest {
            app: &self.route.app,
            target: &part.spec.call,
            method: Method::GET,
            uri,
            headers,
            timeout: part.spec.timeout.unwrap_or(timeout),
            body_max: PART_BYTES_MAX,
            parent: Some(&self.info.trace),
            route: Some(&self.route.spec),
            caller: &self.route.name,
        };
        request.send_within(self.proxy, remaining).await
    }
}

/// Returns the headers that ask a service for a complete, uncompressed JSON response.
fn part_headers(request: &HeaderMap) -> HeaderMap {
    let is_dropped = |name: &str| {
        name.starts_with("if-") || name.starts_with("content-") || DROPPED_HEADERS.contains(&name)
    };
    let kept = request.iter().filter(|(name, _)| !is_dropped(name.as_str()));
    let mut headers: HeaderMap = kept.map(|(name, value)| (name.clone(), value.clone())).collect();
    headers.insert(header::ACCEPT, JSON);
    headers.insert(header::ACCEPT_ENCODING, HeaderValue::from_static("identity"));
    headers
}

fn join(parts: &[PlannedPart], values: Vec<Option<Box<RawValue>>>) -> Response<String> {
    let (mut body, mut missing) = (String::from("{"), Vec::new());
    for (part, value) in parts.iter().zip(values) {
        let separator = if body.len() > 1 { "," } else { "" };
        match value {
            Some(value) => body.extend([separator, "\"", &part.name, "\":", value.get()]),
            None => missing.push(part.name.as_str()),
        }
    }
    body.push('}');
    let mut response = Response::new(());
    let headers = response.headers_mut();
    headers.insert(header::CONTENT_TYPE, JSON);
    headers.insert(header::CONTENT_LENGTH, body.len().into());
    // The parts' own caching rules are dropped, and any of them may be private.
    headers.insert(header::CACHE_CONTROL, HeaderValue::from_static("no-store"));
    if !missing.is_empty() {
        let names = HeaderValue::try_from(missing.join(", "));
        headers.insert(MISSING_PARTS, names.expect("the plan validates the names of parts"));
    }
    response.map(|()| body)
}

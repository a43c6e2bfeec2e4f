//! Sends one request to a gateway URL, and collects the logs about it.

use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail};
use http::header::{HOST, LOCATION};
use http::uri::{Authority, PathAndQuery};
use http::{Request, Uri};
use serde::Deserialize;
use synod_api::{DaemonInfo, LogRecordParams};
use synod_client::AdminClient;
use synod_diagnosis::GatewayResponse;
use synod_http_client::{ClientBody, read_body, send_once};
use synod_jobs::AppStatus;
use synod_logs::{LogFilter, LogLine, LogQuery, LogReader};
use synod_mesh::{AppPolicy, CallKind, Denial, IdentityKind, MeshCall, MeshIdentity};
use synod_operation::{Failure, FailureKind};
use synod_spec::{Protocol, Route, RouteAction, RouteConditions};
use tokio::net::TcpStream;

use super::facts::{ago_us, read_lines};
use super::log_text::{self, line_text};
use super::wrapped_lines::join_wrapped;

/// Longer than a route's default `timeout`.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(40);
/// Browsers also give up after 20 redirects.
const REDIRECTS_MAX: usize = 20;
/// The silence after which a service's output about a request is considered complete.
const QUIET_PERIOD: Duration = Duration::from_millis(200);
/// The maximum time to follow the output, since a busy service is never quiet.
const OUTPUT_TIMEOUT: Duration = Duration::from_secs(1);
/// The maximum number of lines to read from the whole app.
const APP_LINES_MAX: usize = 2000;
/// The time to wait for log records. By default, OpenTelemetry SDKs export them within 5 s.
const LOG_EXPORT_TIMEOUT: Duration = Duration::from_secs(6);
/// The maximum number of response bytes to read.
const BODY_MAX: usize = 64 << 10;
const DENIED_CAUSE: &str = "mesh_denied";

/// The body of an error response that the gateway generated.
#[derive(Default, Deserialize)]
struct GatewayProblem {
    cause: Option<String>,
    detail: Option<String>,
    service: Option<String>,
}

/// Requests `url` from the gateway as a browser would, and follows redirects that stay on the
/// gateway.
pub(super) async fn fetch(
    client: &AdminClient,
    reader: &LogReader,
    apps: &[AppStatus],
    url: &str,
    trace: &str,
) -> Result<GatewayResponse> {
    let DaemonInfo { gateway_port, node, .. } = client.show_health().await?.info;
    let start_us = ago_us(Duration::ZERO)?;
    let mut response = GatewayResponse { url: url.to_owned(), ..GatewayResponse::default() };
    let mut next = parse_gateway_url(url, gateway_port)?;
    loop {
        response.route = matching_route(apps, &next).map(|(_, route)| route.name.clone());
        // A sent request would count as a denial, which later diagnoses and suggestions include.
        if response.route.is_none()
            && let Some(service) = routed_service(apps, &next)
            && let Some(detail) =
                find_denial(client, &MeshIdentity::node(&node), &service, Some(next.path())).await
        {
            (response.status, response.service) = (403, Some(service));
            (response.cause, response.detail) = (Some(DENIED_CAUSE.into()), Some(detail));
            return Ok(response);
        }
        let start = Instant::now();
        let result = tokio::time::timeout(RESPONSE_TIMEOUT, get(&next, gateway_port, trace)).await;
        let Ok(result) = result else {
            let responder = routed_service(apps, &next).unwrap_or_else(|| "the gateway".to_owned());
            let message = format!(
                "{responder} did not respond to {next} within {} s; run `synod why {trace}` in a \
                 few seconds for details",
                RESPONSE_TIMEOUT.as_secs()
            );
            return Err(Failure::new(FailureKind::TimedOut, message).into());
        };
        let FetchedResponse { status, location, problem } = result?;
        response.status = status;
        response.took_ms = u64::try_from(start.elapsed().as_millis()).unwrap_or(u64::MAX);
        (response.cause, response.detail) = (problem.cause, problem.detail);
        response.service = problem.service.or_else(|| routed_service(apps, &next));
        let Some(to) = location.filter(|_| (300..400).contains(&status)) else { break };
        let to = resolve_redirect(&next, &to);
        let is_loop = to == response.url || response.redirects.contains(&to);
        response.redirects.push(to.clone());
        if is_loop || response.redirects.len() > REDIRECTS_MAX {
            break;
        }
        // Never send requests to other servers.
        let Ok(to) = parse_gateway_url(&to, gateway_port) else { break };
        next = to;
    }
    // The response omits the rule, which names the other callers.
    if response.cause.as_deref() == Some(DENIED_CAUSE)
        && let Some((app, route)) = matching_route(apps, &next)
        && let Some(service) = &response.service
    {
        let caller = MeshIdentity::new(&app.app, IdentityKind::Route, &route.name);
        response.detail = find_denial(client, &caller, service, None).await.or(response.detail);
    }
    if let Some((app, service)) = response.service.as_deref().and_then(|name| name.split_once('/'))
    {
        let query = LogQuery {
            services: vec![service.to_owned()],
            since_ms: Some(start_us / 1000),
            follow: true,
            ..LogQuery::new(app)
        };
        let mut printed = read_until_quiet(reader, query).await?;
        printed.retain(|line| log_text::may_belong_to(line, trace));
        response.output = printed.iter().map(line_text).collect();
        // Lines with the trace id belong to this request, whichever service printed them.
        let filter = LogFilter { trace: Some(trace.to_owned()), ..LogFilter::default() };
        let since_ms = Some(start_us / 1000);
        let traced =
            read_lines(reader, LogQuery { since_ms, filter, ..LogQuery::new(app) }).await?;
        response.output.extend(traced.iter().map(line_text));
        let query = LogQuery { since_ms, tail: Some(APP_LINES_MAX), ..LogQuery::new(app) };
        let others =
            read_lines(reader, query).await?.into_iter().filter(|line| line.service != service);
        response.other_output =
            others.map(|line| (line.service.clone(), line_text(&line))).collect();
        if response.status >= 500 && response.cause.is_none() && !response.has_error() {
            for line in wait_for_error_records(client, app, service, trace).await {
                if line.service == service {
                    response.output.push(line_text(&line));
                } else {
                    response.other_output.push((line.service.clone(), line_text(&line)));
                }
            }
        }
    }
    Ok(response)
}

/// Returns the rule that denies a `GET` of `path` at a service's web port. Without `path`, only a
/// rule for the whole port allows the call.
async fn find_denial(
    client: &AdminClient,
    caller: &MeshIdentity,
    service: &str,
    path: Option<&str>,
) -> Option<String> {
    let (app, target) = service.split_once('/')?;
    let app = client.app(app).show_manifest().await.ok()?.app;
    let ports = &app.services.get(target)?.ports;
    let first = |protocol| ports.iter().find(|port| port.protocol == protocol);
    let port = &first(Protocol::Http).or_else(|| first(Protocol::Grpc))?.name;
    let kind =
        path.map_or(CallKind::TcpConnection, |path| CallKind::Request { method: "GET", path });
    let Denial { is_enforced, reason } =
        AppPolicy::new(&app)?.check(&MeshCall { caller, target, port, kind }).err()?;
    is_enforced.then(|| format!("the mesh denies this call from {caller} to {service}: {reason}"))
}

/// Returns a request's OpenTelemetry error logs. Waits for one from `service`, but only if that
/// service exports logs.
async fn wait_for_error_records(
    client: &AdminClient,
    app: &str,
    service: &str,
    trace: &str,
) -> Vec<LogLine> {
    let params = LogRecordParams { limit: 1, ..log_text::service_params(app, service) };
    let sample = client.list_log_records(&params).await;
    let wait = if sample.is_ok_and(|page| !page.logs.is_empty()) {
        LOG_EXPORT_TIMEOUT
    } else {
        Duration::ZERO
    };
    let deadline = Instant::now() + wait;
    loop {
        let lines = log_text::errors(client, log_text::trace_params(app, trace)).await;
        if lines.iter().any(|line| line.service == service) || Instant::now() >= deadline {
            return lines;
        }
        tokio::time::sleep(QUIET_PERIOD).await;
    }
}

/// Follows a service's output until it is quiet, since the response may arrive before its log
/// lines.
async fn read_until_quiet(reader: &LogReader, query: LogQuery) -> Result<Vec<LogLine>> {
    let mut lines = reader.query(query).context("failed to read the logs")?;
    let mut printed = Vec::new();
    let deadline = Instant::now() + OUTPUT_TIMEOUT;
    while Instant::now() < deadline
        && let Ok(line) = tokio::time::timeout(QUIET_PERIOD, lines.next()).await
    {
        let Some(line) = line.context("failed to read the logs")? else { break };
        printed.push(line);
    }
    Ok(join_wrapped(printed))
}

/// Parses `url`, which must point to this machine's gateway.
fn parse_gateway_url(url: &str, gateway_port: u16) -> Result<Uri, Failure> {
    let usage_error = |reason: String| Failure::new(FailureKind::Usage, format!("{url}: {reason}"));
    let uri = url.parse::<Uri>().map_err(|error| usage_error(error.to_string()))?;
    let host = uri.host().unwrap_or_default();
    let is_local = host == "localhost" || host.ends_with(".localhost") || host == "127.0.0.1";
    if uri.scheme_str() != Some("http") || uri.port_u16().unwrap_or(80) != gateway_port || !is_local
    {
        let reason = "only URLs of the local gateway are supported; `synod ps` lists them";
        return Err(usage_error(reason.to_owned()));
    }
    Ok(uri)
}

struct FetchedResponse {
    status: u16,
    location: Option<String>,
    problem: GatewayProblem,
}

async fn get(uri: &Uri, gateway_port: u16, trace: &str) -> Result<FetchedResponse> {
    let stream = TcpStream::connect(("127.0.0.1", gateway_port)).await;
    let stream = stream
        .with_context(|| format!("failed to connect to the gateway on port {gateway_port}"))?;
    let Some(authority) = uri.authority() else { bail!("{uri} has no host") };
    let path = uri.path_and_query().map_or("/", PathAndQuery::as_str);
    let request = Request::get(path)
        .header(HOST, authority.as_str())
        .header("accept", "*/*")
        .header("traceparent", format!("00-{trace}-{}-01", synod_sys::random::hex(8)?))
        .header("user-agent", concat!("synod-why/", env!("CARGO_PKG_VERSION")))
        .body(ClientBody::empty())?;
    let response =
        send_once(Box::new(stream), request).await.context("the gateway closed the connection")?;
    let status = response.status().as_u16();
    let location =
        response.headers().get(LOCATION).and_then(|to| to.to_str().ok()).map(str::to_owned);
    let is_gateway_error = response.headers().contains_key("x-synod-cause");
    let mut problem = GatewayProblem::default();
    if is_gateway_error && let Ok(body) = read_body(response.into_body(), BODY_MAX).await {
        problem = serde_json::from_slice(&body).unwrap_or_default();
    }
    Ok(FetchedResponse { status, location, problem })
}

/// Resolves a redirect's location to an absolute URL.
fn resolve_redirect(from: &Uri, to: &str) -> String {
    let authority = from.authority().map_or("", Authority::as_str);
    if to.contains("://") {
        to.to_owned()
    } else if to.starts_with('/') {
        format!("http://{authority}{to}")
    } else {
        let (directory, _) = from.path().rsplit_once('/').unwrap_or_default();
        format!("http://{authority}{directory}/{to}")
    }
}

/// Returns the declared route that a `GET` of `uri` takes.
fn matching_route<'a>(apps: &'a [AppStatus], uri: &Uri) -> Option<(&'a AppStatus, &'a Route)> {
    let host = uri.host()?.to_ascii_lowercase();
    let matches_route = |route: &Route| {
        let is_host = match route.host.strip_prefix('*') {
            Some(suffix) => host.ends_with(suffix),
            None => route.host == host,
        };
        is_host && route.attached_to.is_none() && matches_get(route, uri)
    };
    let routes = apps.iter().flat_map(|app| app.routes.values().map(move |route| (app, route)));
    routes.filter(|(_, route)| matches_route(route)).max_by_key(|(_, route)| precedence(route))
}

/// Returns the service that the gateway routes `uri` to, as `app/service`. Of several targets,
/// returns the first.
fn routed_service(apps: &[AppStatus], uri: &Uri) -> Option<String> {
    if let Some((app, route)) = matching_route(apps, uri) {
        return route.to.first().map(|to| format!("{}/{}", app.app, to.service));
    }
    let host = uri.host()?.to_ascii_lowercase();
    apps.iter().find_map(|app| {
        let service =
            host.strip_suffix(".localhost")?.strip_suffix(app.app.as_str())?.strip_suffix('.')?;
        let service = app.services.iter().find(|known| known.name == service)?;
        Some(format!("{}/{}", app.app, service.name))
    })
}

/// Returns whether a `GET` of `uri`, without special headers, meets the route's path and conditions.
fn matches_get(route: &Route, uri: &Uri) -> bool {
    let RouteConditions { exact, methods, headers, query } = &route.conditions;
    let path = if *exact { &route.path } else { route.path.trim_end_matches('/') };
    let mut segments = uri.path().split('/');
    let is_prefix = path.split('/').all(|expected| {
        segments.next().is_some_and(|segment| segment == expected || is_capture(route, expected))
    });
    let parameters =
        || uri.query().unwrap_or_default().split('&').filter_map(|pair| pair.split_once('='));
    !route.is_tcp()
        && is_prefix
        && (!exact || segments.next().is_none())
        && (methods.is_empty() || methods.iter().any(|method| method == "GET"))
        && headers.is_empty()
        && query
            .iter()
            .all(|(name, value)| parameters().any(|pair| pair.0 == name && pair.1 == value))
}

fn is_capture(route: &Route, segment: &str) -> bool {
    matches!(route.action, RouteAction::Aggregate(_)) && segment.starts_with('{')
}

fn precedence(route: &Route) -> impl Ord + use<> {
    let RouteConditions { exact, methods, query, .. } = &route.conditions;
    let literals: Vec<_> =
        route.path.split_terminator('/').map(|segment| !is_capture(route, segment)).collect();
    (
        !route.host.starts_with('*'),
        route.host.len(),
        *exact,
        literals,
        !methods.is_empty(),
        query.len(),
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn resolves_redirects() {
        let from: Uri = "http://shop.localhost:8080/a/b?c".parse().unwrap();
        for (to, expected) in [
            ("/login", "http://shop.localhost:8080/login"),
            ("c", "http://shop.localhost:8080/a/c"),
            ("https://shop.localhost/", "https://shop.localhost/"),
        ] {
            assert_eq!(resolve_redirect(&from, to), expected);
        }
    }

    #[test]
    fn accepts_only_gateway_urls() {
        for url in
            ["http://shop.localhost:8080/", "http://localhost:8080", "http://127.0.0.1:8080/x"]
        {
            assert!(parse_gateway_url(url, 8080).is_ok(), "{url}");
        }
        for url in [
            "http://example.org:8080/",
            "http://shop.localhost/",
            "https://shop.localhost:8080/",
            "ftp://x",
            "://",
        ] {
            assert!(parse_gateway_url(url, 8080).is_err(), "{url}");
        }
    }
}

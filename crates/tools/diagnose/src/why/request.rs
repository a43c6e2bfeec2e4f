//! Asking for a URL once, and finding what was printed about a request.

use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail};
use http::header::{HOST, LOCATION};
use http::uri::{Authority, PathAndQuery};
use http::{Request, Uri};
use serde::Deserialize;
use synod_api::LogRecordParams;
use synod_client::AdminClient;
use synod_diagnosis::GatewayResponse;
use synod_http_client::{ClientBody, read_body, send_once};
use synod_jobs::AppStatus;
use synod_logs::{LogFilter, LogLine, LogQuery, LogReader};
use synod_operation::{Failure, FailureKind};
use synod_spec::Route;
use tokio::net::TcpStream;

use super::facts::{ago_us, read};
use super::logged::{self, text};

/// How long an answer may take: longer than a route lets it, unless its `timeout` was raised.
const ANSWER_MAX: Duration = Duration::from_secs(40);
/// How many redirects are followed. Browsers give up after 20.
const REDIRECTS_MAX: usize = 20;
/// After so long without a line, a service has said what it has to say about a request.
const QUIET: Duration = Duration::from_millis(200);
/// How long it may go on about it, since it may have much to do besides.
const PRINTED_MAX: Duration = Duration::from_secs(1);
/// How many lines are read of those that the whole app printed meanwhile.
const OTHERS_MAX: usize = 2000;
/// How long SDKs take to send what is logged: five seconds at most, unless they are told otherwise.
const LOGGED_MAX: Duration = Duration::from_secs(6);
/// How much of an answer is read.
const BODY_MAX: usize = 64 << 10;

/// What the gateway says in the place of a service.
#[derive(Default, Deserialize)]
struct Problem {
    cause: Option<String>,
    detail: Option<String>,
    service: Option<String>,
}

/// Asks the gateway for a URL as a browser would, and follows where that leads as long as it is the gateway's.
pub(super) async fn ask(
    client: &AdminClient,
    reader: &LogReader,
    apps: &[AppStatus],
    url: &str,
    trace: &str,
) -> Result<GatewayResponse> {
    let gateway_port = client.show_health().await?.info.gateway_port;
    let begun_us = ago_us(Duration::ZERO)?;
    let mut answer = GatewayResponse { url: url.to_owned(), ..GatewayResponse::default() };
    let mut next = checked(url, gateway_port)?;
    loop {
        let begun = Instant::now();
        let asked = tokio::time::timeout(ANSWER_MAX, get(&next, gateway_port, trace)).await;
        let Ok(asked) = asked else {
            let who = behind(apps, &next).unwrap_or_else(|| "the gateway".to_owned());
            let message = format!(
                "{who} has not answered {next} for {} s; `synod why {trace}` soon tells more",
                ANSWER_MAX.as_secs()
            );
            return Err(Failure::new(FailureKind::TimedOut, message).into());
        };
        let Got { status, location, problem } = asked?;
        answer.status = status;
        answer.took_ms = u64::try_from(begun.elapsed().as_millis()).unwrap_or(u64::MAX);
        (answer.cause, answer.detail) = (problem.cause, problem.detail);
        answer.service = problem.service.or_else(|| behind(apps, &next));
        let Some(to) = location.filter(|_| (300..400).contains(&status)) else { break };
        let to = target(&next, &to);
        let is_circle = to == answer.url || answer.redirects.contains(&to);
        answer.redirects.push(to.clone());
        if is_circle || answer.redirects.len() > REDIRECTS_MAX {
            break;
        }
        // What is elsewhere is not ours to ask.
        let Ok(to) = checked(&to, gateway_port) else { break };
        next = to;
    }
    if let Some((app, service)) = answer.service.as_deref().and_then(|name| name.split_once('/')) {
        let query = LogQuery {
            services: vec![service.to_owned()],
            since_ms: Some(begun_us / 1000),
            follow: true,
            ..LogQuery::new(app)
        };
        answer.output = printed(reader, query).await?;
        // Where services log the trace, these lines are about no other request, whoever printed them.
        let filter = LogFilter { trace: Some(trace.to_owned()), ..LogFilter::default() };
        let since_ms = Some(begun_us / 1000);
        let named = read(reader, LogQuery { since_ms, filter, ..LogQuery::new(app) }).await?;
        answer.output.extend(named.iter().map(text));
        let query = LogQuery { since_ms, tail: Some(OTHERS_MAX), ..LogQuery::new(app) };
        let others = read(reader, query).await?.into_iter().filter(|line| line.service != service);
        answer.other_output = others.map(|line| (line.service.clone(), text(&line))).collect();
        if answer.status >= 500 && answer.cause.is_none() && !answer.has_error() {
            for line in logged_about(client, app, service, trace).await {
                if line.service == service {
                    answer.output.push(text(&line));
                } else {
                    answer.other_output.push((line.service.clone(), text(&line)));
                }
            }
        }
    }
    Ok(answer)
}

/// The errors that SDKs log about a request, once that of the service has sent one. Only one that logs is waited for.
async fn logged_about(client: &AdminClient, app: &str, service: &str, trace: &str) -> Vec<LogLine> {
    let params = LogRecordParams { limit: 1, ..logged::of_service(app, service) };
    let any = client.list_log_records(&params).await;
    let wait =
        if any.is_ok_and(|page| !page.logs.is_empty()) { LOGGED_MAX } else { Duration::ZERO };
    let end = Instant::now() + wait;
    loop {
        let lines = logged::errors(client, logged::of_trace(app, trace)).await;
        if lines.iter().any(|line| line.service == service) || Instant::now() >= end {
            return lines;
        }
        tokio::time::sleep(QUIET).await;
    }
}

/// What a service prints until it is quiet: its answer may come before the lines about it are in the log.
async fn printed(reader: &LogReader, query: LogQuery) -> Result<Vec<String>> {
    let mut lines = reader.query(query).context("the logs cannot be read")?;
    let mut printed = Vec::new();
    let end = Instant::now() + PRINTED_MAX;
    while Instant::now() < end
        && let Ok(line) = tokio::time::timeout(QUIET, lines.next()).await
    {
        let Some(line) = line.context("the logs cannot be read")? else { break };
        printed.push(text(&line));
    }
    Ok(printed)
}

/// The URL, if the gateway of this machine answers to it.
fn checked(url: &str, gateway_port: u16) -> Result<Uri, Failure> {
    let wrong = |why: String| Failure::new(FailureKind::Usage, format!("{url}: {why}"));
    let uri = url.parse::<Uri>().map_err(|error| wrong(error.to_string()))?;
    let host = uri.host().unwrap_or_default();
    let is_here = host == "localhost" || host.ends_with(".localhost") || host == "127.0.0.1";
    if uri.scheme_str() != Some("http") || uri.port_u16().unwrap_or(80) != gateway_port || !is_here
    {
        let why = "only URLs of the gateway here are asked for; `synod ps` lists them";
        return Err(wrong(why.to_owned()));
    }
    Ok(uri)
}

struct Got {
    status: u16,
    location: Option<String>,
    problem: Problem,
}

async fn get(uri: &Uri, gateway_port: u16, trace: &str) -> Result<Got> {
    let stream = TcpStream::connect(("127.0.0.1", gateway_port)).await;
    let stream =
        stream.with_context(|| format!("the gateway does not answer on port {gateway_port}"))?;
    let Some(authority) = uri.authority() else { bail!("{uri} names no host") };
    let path = uri.path_and_query().map_or("/", PathAndQuery::as_str);
    let request = Request::get(path)
        .header(HOST, authority.as_str())
        .header("accept", "*/*")
        .header("traceparent", format!("00-{trace}-{}-01", synod_sys::random::hex(8)?))
        .header("user-agent", concat!("synod-why/", env!("CARGO_PKG_VERSION")))
        .body(ClientBody::empty())?;
    let response =
        send_once(Box::new(stream), request).await.context("the gateway ended the connection")?;
    let status = response.status().as_u16();
    let location =
        response.headers().get(LOCATION).and_then(|to| to.to_str().ok()).map(str::to_owned);
    let is_own = response.headers().contains_key("x-synod-cause");
    let mut problem = Problem::default();
    if is_own && let Ok(body) = read_body(response.into_body(), BODY_MAX).await {
        problem = serde_json::from_slice(&body).unwrap_or_default();
    }
    Ok(Got { status, location, problem })
}

/// Where a redirect leads, as a whole URL.
fn target(from: &Uri, to: &str) -> String {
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

/// The service to which the gateway sends what is asked for, as `app/service`: of a route the first one.
fn behind(apps: &[AppStatus], uri: &Uri) -> Option<String> {
    let host = uri.host()?.to_ascii_lowercase();
    let answers = |route: &Route| {
        let is_host = match route.host.strip_prefix('*') {
            Some(suffix) => host.ends_with(suffix),
            None => route.host == host,
        };
        let path = route.path.trim_end_matches('/');
        is_host
            && uri
                .path()
                .strip_prefix(path)
                .is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
    };
    let routes = apps.iter().flat_map(|app| app.routes.values().map(move |route| (app, route)));
    let routes = routes.filter(|(_, route)| answers(route));
    if let Some((app, route)) = routes.max_by_key(|(_, route)| route.path.len()) {
        return route.to.first().map(|to| format!("{}/{}", app.app, to.service));
    }
    apps.iter().find_map(|app| {
        let service =
            host.strip_suffix(".localhost")?.strip_suffix(app.app.as_str())?.strip_suffix('.')?;
        let service = app.services.iter().find(|known| known.name == service)?;
        Some(format!("{}/{}", app.app, service.name))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn redirects_lead_to_whole_urls() {
        let from: Uri = "http://shop.localhost:8080/a/b?c".parse().unwrap();
        for (to, whole) in [
            ("/login", "http://shop.localhost:8080/login"),
            ("c", "http://shop.localhost:8080/a/c"),
            ("https://shop.localhost/", "https://shop.localhost/"),
        ] {
            assert_eq!(target(&from, to), whole);
        }
    }

    #[test]
    fn only_the_gateway_is_asked() {
        for url in
            ["http://shop.localhost:8080/", "http://localhost:8080", "http://127.0.0.1:8080/x"]
        {
            assert!(checked(url, 8080).is_ok(), "{url}");
        }
        for url in [
            "http://example.org:8080/",
            "http://shop.localhost/",
            "https://shop.localhost:8080/",
            "ftp://x",
            "://",
        ] {
            assert!(checked(url, 8080).is_err(), "{url}");
        }
    }
}

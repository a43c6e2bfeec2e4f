//! Plain HTTP endpoints: version, probes and metrics.

use http::header::{ALLOW, CONTENT_TYPE};
use http::{HeaderValue, Method, Request, Response, StatusCode};
use http_body_util::Full;
use synod_store::{Consistency, KeyRange, RangeRequest};
use tonic::body::Body;

use crate::Error;
use crate::call::CallContext;
use crate::metrics_page;

const JSON: &str = "application/json";
const METRICS: &str = "text/plain; version=0.0.4; charset=utf-8";
const TEXT: &str = "text/plain; charset=utf-8";

/// Handles a plain HTTP request.
pub(crate) async fn handle<B>(ctx: &CallContext, request: &Request<B>) -> Response<Body> {
    let uri = request.uri();
    let query = QueryString(uri.query().unwrap_or_default());
    let path = uri.path();
    let is_known = matches!(path, "/health" | "/metrics" | "/version" | "/livez" | "/readyz")
        || path.starts_with("/livez/")
        || path.starts_with("/readyz/");
    if !is_known {
        return respond(StatusCode::NOT_FOUND, TEXT, "404 page not found\n");
    }
    if request.method() != Method::GET {
        let mut response = respond(StatusCode::METHOD_NOT_ALLOWED, TEXT, "Method Not Allowed\n");
        response.headers_mut().insert(ALLOW, HeaderValue::from_static("GET"));
        return response;
    }
    match path {
        "/health" => health(ctx, &query).await,
        "/metrics" => match metrics_page::render(ctx).await {
            Ok(page) => respond(StatusCode::OK, METRICS, page),
            Err(error) => respond(StatusCode::SERVICE_UNAVAILABLE, TEXT, error.text()),
        },
        "/version" => {
            let (server, cluster) = (&ctx.options.version, ctx.options.cluster_version());
            let body = format!(r#"{{"etcdserver":"{server}","etcdcluster":"{cluster}"}}"#);
            respond(StatusCode::OK, JSON, body)
        }
        probe => run_probe(ctx, probe, &query).await,
    }
}

/// A raw query string. None of the supported names and values needs percent-decoding.
struct QueryString<'a>(&'a str);

impl QueryString<'_> {
    fn has(&self, name: &str) -> bool {
        self.0.split('&').any(|pair| pair.split('=').next() == Some(name))
    }

    fn has_value(&self, name: &str, value: &str) -> bool {
        self.0.split('&').any(|pair| pair.split_once('=') == Some((name, value)))
    }
}

/// Serves `/health`, the overall status for load balancers.
async fn health(ctx: &CallContext, query: &QueryString<'_>) -> Response<Body> {
    let is_serializable = query.has_value("serializable", "true");
    let reason = if !query.has_value("exclude", "NOSPACE") && ctx.is_full().await == Ok(true) {
        "ALARM NOSPACE".to_owned()
    } else if !is_serializable && !ctx.status_cache.has_leader() {
        "RAFT NO LEADER".to_owned()
    } else {
        match check_read(ctx, is_serializable).await {
            Ok(()) => return respond(StatusCode::OK, JSON, r#"{"health":"true","reason":""}"#),
            Err(error) => format!("RANGE ERROR:{}", error.text()),
        }
    };
    let body = format!("{{\"health\":\"false\",\"reason\":\"{reason}\"}}\n");
    respond(StatusCode::SERVICE_UNAVAILABLE, TEXT, body)
}

/// Serves `/livez` and `/readyz`. Runs all checks, or only the check named in the path.
async fn run_probe(ctx: &CallContext, path: &str, query: &QueryString<'_>) -> Response<Body> {
    let mut parts = path.split('/').skip(1);
    let checks: &[&str] = match parts.next() {
        Some("livez") => &["serializable_read"],
        _ => &["data_corruption", "linearizable_read", "non_learner", "serializable_read"],
    };
    let selected_check = parts.next();
    if selected_check.is_some_and(|selected_check| !checks.contains(&selected_check))
        || parts.next().is_some()
    {
        return respond(StatusCode::NOT_FOUND, TEXT, "404 page not found\n");
    }
    let (mut report, mut has_failed) = (String::new(), false);
    for check in checks {
        let is_wanted = selected_check
            .map_or(!query.has_value("exclude", check), |selected_check| selected_check == *check);
        if !is_wanted {
            continue;
        }
        match run_check(ctx, check).await {
            Ok(()) => report += &format!("[+]{check} ok\n"),
            Err(error) => {
                has_failed = true;
                report += &format!("[-]{check} failed: {}\n", error.text());
            }
        }
    }
    match (has_failed, query.has("verbose")) {
        (true, _) => respond(StatusCode::SERVICE_UNAVAILABLE, TEXT, report),
        (false, true) => respond(StatusCode::OK, TEXT, report + "ok\n"),
        (false, false) => respond(StatusCode::OK, TEXT, "ok\n"),
    }
}

async fn run_check(ctx: &CallContext, check: &str) -> Result<(), Error> {
    match check {
        "linearizable_read" => check_read(ctx, false).await,
        "non_learner" => match ctx.cluster.status().await?.is_learner {
            true => Err(Error::NotSupportedForLearner),
            false => Ok(()),
        },
        "serializable_read" => check_read(ctx, true).await,
        // `data_corruption` always passes, because a member stops when it detects corruption.
        _ => Ok(()),
    }
}

/// Checks that the store serves reads.
async fn check_read(ctx: &CallContext, is_serializable: bool) -> Result<(), Error> {
    let mut request = RangeRequest::new(ctx.keyspace, KeyRange::key("\0"));
    request.count_only = true;
    let consistency = match is_serializable {
        true => Consistency::Serializable,
        false => Consistency::Linearizable,
    };
    ctx.store.range(request, consistency).await?;
    Ok(())
}

fn respond(
    status: StatusCode,
    content_type: &'static str,
    body: impl Into<String>,
) -> Response<Body> {
    let body: String = body.into();
    let mut response = Response::new(Body::new(Full::new(body.into())));
    *response.status_mut() = status;
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static(content_type));
    response
}

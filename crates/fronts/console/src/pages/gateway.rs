//! The gateway page, which lists routes and tests a URL against them.

use askama::Template;
use http::Uri;
use synod_proxy::{GatewayRoutes, RejectedObject};
use synod_routing::{
    HostPattern, HttpRoute, RequestHost, RouteTimeout, as_matched, has_path_prefix, normalize,
};

use crate::console::Console;
use crate::display::{DisplayUnit, Quantity};
use crate::frame::{PageFrame, PageResult, render};
use crate::prose::Prose;
use crate::traffic::{AppTraffic, TrafficStats};

#[derive(Template)]
#[template(path = "gateway.html")]
struct GatewayPage {
    frame: PageFrame,
    port: u16,
    rules: Vec<RouteRow>,
    rejected: Vec<RejectedObject>,
    test: Option<RouteTest>,
}

/// A route of the app, or the built-in host name of one of its services.
struct RouteRow {
    name: String,
    host: String,
    path: String,
    is_exact: bool,
    targets: Vec<TargetRow>,
    timeout: Quantity,
    /// Only named routes have their own statistics.
    stats: Option<TrafficStats>,
}

struct TargetRow {
    app: String,
    service: String,
    share: Quantity,
    ready: usize,
    /// The reasons that the other instances get no requests.
    unready_reasons: Vec<String>,
}

/// The result of routing a test URL.
#[derive(Default)]
struct RouteTest {
    verdict: Prose,
    reasons: Vec<Prose>,
    targets: Vec<TargetRow>,
}

pub(super) async fn show(console: Console, frame: PageFrame) -> PageResult {
    frame.require_running_app()?;
    let routes = GatewayRoutes::read(&console.deps.store, &console.deps.node).await?;
    let traffic = AppTraffic::read(&console, &frame.app, frame.window).await?;
    let mut rules = Vec::new();
    for route in routes.public().routes() {
        let targets = targets(&routes, route);
        if targets.iter().any(|target| target.app == frame.app) {
            let is_named = !route.name.is_empty();
            rules.push(RouteRow {
                name: route.name.clone(),
                host: route.host.to_string(),
                path: route.path.clone(),
                is_exact: matches!(route.host, HostPattern::Exact(_)),
                timeout: Quantity(
                    route
                        .timeout
                        .filter(|timeout| !matches!(timeout, RouteTimeout::Upload(_)))
                        .map(|timeout| timeout.duration().as_micros() as f64),
                    DisplayUnit::Micros,
                ),
                stats: is_named.then(|| traffic.stats(&traffic.sum(|_, name| name == route.name))),
                targets,
            });
        }
    }
    rules.sort_by_key(|rule| rule.name.is_empty());
    let test = frame.param("url").map(|url| {
        test_url(&routes, url.trim(), &frame.app)
            .unwrap_or_else(|reason| RouteTest { verdict: Prose(reason), ..RouteTest::default() })
    });
    render(&GatewayPage {
        frame,
        port: console.deps.gateway_port,
        rules,
        rejected: routes.rejected,
        test,
    })
}

fn targets(routes: &GatewayRoutes, route: &HttpRoute) -> Vec<TargetRow> {
    let total_weight: u64 = route.targets.iter().map(|target| u64::from(target.weight)).sum();
    let targets = route.targets.iter().map(|target| {
        let cluster = routes.config.cluster(target.cluster);
        let (app, service) = cluster.service.split_once('/').unwrap_or_default();
        TargetRow {
            app: app.to_owned(),
            service: service.to_owned(),
            share: Quantity(
                Some(f64::from(target.weight) / total_weight as f64),
                DisplayUnit::Ratio,
            ),
            ready: cluster.endpoints.len(),
            unready_reasons: cluster.unready_reasons.clone(),
        }
    });
    targets.collect()
}

/// Routes `url` as the gateway would, without sending a request. A bare path uses the app's own
/// host.
fn test_url(routes: &GatewayRoutes, url: &str, app: &str) -> Result<RouteTest, String> {
    let url = url.split('#').next().unwrap_or_default();
    let url = match url {
        _ if url.starts_with('/') => format!("http://{app}.localhost{url}"),
        _ if url.split(['/', '?']).next().is_some_and(|first| first.ends_with(':')) => {
            url.to_owned()
        }
        _ => format!("http://{url}"),
    };
    let uri: Uri = url.parse().map_err(|error| format!("`{url}` is not a valid URL: {error}."))?;
    let rejected = |error: synod_routing::BadRequestError| {
        format!("The gateway returns {}: {error}.", error.status())
    };
    let host = RequestHost::parse(uri.host().unwrap_or_default()).map_err(rejected)?;
    let normalized = normalize(uri.path()).map_err(rejected)?;
    let (host, path, table) = (host.name(), as_matched(&normalized), routes.public());
    let mut reasons = Vec::new();
    if path != uri.path() {
        reasons.push(format!("The path is matched as `{path}`."));
    }
    let winner = table.find(host, &path);
    if let Some(winner) = winner {
        table.check_slashes(host, &normalized, winner).map_err(rejected)?;
        reasons.push(format!(
            "Its host `{}` matches `{host}`, and `{path}` is at or below its path `{}`.",
            winner.host, winner.path
        ));
    }
    let others =
        table.routes().filter(|route| winner.is_none_or(|winner| !std::ptr::eq(winner, *route)));
    for other in others.filter(|route| route.host.matches(host)) {
        let name = route_label(routes, other);
        reasons.push(match winner {
            Some(winner) if has_path_prefix(&path, &other.path) && other.host == winner.host => {
                format!("{name} also matches, but its path `{}` is shorter.", other.path)
            }
            _ if has_path_prefix(&path, &other.path) => {
                format!("{name} also matches, but its host `{}` is less specific.", other.host)
            }
            _ => format!(
                "{name} matches the host, but the path is not below `{}` by whole segments.",
                other.path
            ),
        });
    }
    if winner.is_none() && !table.routes().any(|route| route.host.matches(host)) {
        reasons.push(format!(
            "No rule matches the host `{host}`. A route's host is `{app}.localhost` unless it \
             sets `host`."
        ));
    }
    Ok(RouteTest {
        verdict: Prose(
            winner.map_or("No rule matches: the gateway returns 404.".to_owned(), |winner| {
                format!("{} matches.", route_label(routes, winner))
            }),
        ),
        reasons: reasons.into_iter().map(Prose).collect(),
        targets: winner.map(|winner| targets(routes, winner)).unwrap_or_default(),
    })
}

fn route_label(routes: &GatewayRoutes, route: &HttpRoute) -> String {
    let first = targets(routes, route).into_iter().next();
    let (app, service) = first.map(|target| (target.app, target.service)).unwrap_or_default();
    match route.name.is_empty() {
        true => format!("The host name of service `{app}/{service}`"),
        false => format!("Route `{app}/{}`", route.name),
    }
}

//! The gateway's routes, and which of them takes a URL.

use askama::Template;
use http::Uri;
use synod_proxy::{GatewayRoutes, RejectedObject};
use synod_routing::{
    HostPattern, HttpRoute, RequestHost, RouteTimeout, as_matched, has_path_prefix, normalize,
};

use crate::console::Console;
use crate::figure::{Figure, Unit};
use crate::frame::{Frame, Page, render};
use crate::prose::Prose;
use crate::traffic::{Figures, Traffic};

#[derive(Template)]
#[template(path = "gateway.html")]
struct Gateway {
    frame: Frame,
    port: u16,
    rules: Vec<Rule>,
    rejected: Vec<RejectedObject>,
    test: Option<Test>,
}

/// A route of the app, or the name of one of its services.
struct Rule {
    name: String,
    host: String,
    path: String,
    is_exact: bool,
    targets: Vec<Target>,
    timeout: Figure,
    /// Only routes are counted by themselves.
    figures: Option<Figures>,
}

struct Target {
    app: String,
    service: String,
    share: Figure,
    ready: usize,
    /// Why the other instances take no requests.
    absent: Vec<String>,
}

/// What becomes of a URL.
#[derive(Default)]
struct Test {
    verdict: Prose,
    why: Vec<Prose>,
    targets: Vec<Target>,
}

pub(super) async fn show(console: Console, frame: Frame) -> Page {
    frame.needs_app()?;
    let routes = GatewayRoutes::read(&console.parts.store, &console.parts.node).await?;
    let traffic = Traffic::read(&console, &frame.app, frame.window).await?;
    let mut rules = Vec::new();
    for route in routes.public().routes() {
        let targets = targets(&routes, route);
        if targets.iter().any(|target| target.app == frame.app) {
            let is_named = !route.name.is_empty();
            rules.push(Rule {
                name: route.name.clone(),
                host: route.host.to_string(),
                path: route.path.clone(),
                is_exact: matches!(route.host, HostPattern::Exact(_)),
                timeout: Figure(
                    route
                        .timeout
                        .filter(|timeout| !matches!(timeout, RouteTimeout::Upload(_)))
                        .map(|timeout| timeout.duration().as_micros() as f64),
                    Unit::Micros,
                ),
                figures: is_named
                    .then(|| traffic.figures(&traffic.sum(|_, name| name == route.name))),
                targets,
            });
        }
    }
    rules.sort_by_key(|rule| rule.name.is_empty());
    let test = frame.get("url").map(|url| {
        test(&routes, url.trim(), &frame.app)
            .unwrap_or_else(|reason| Test { verdict: Prose(reason), ..Test::default() })
    });
    render(&Gateway {
        frame,
        port: console.parts.gateway_port,
        rules,
        rejected: routes.rejected,
        test,
    })
}

fn targets(routes: &GatewayRoutes, route: &HttpRoute) -> Vec<Target> {
    let all: u64 = route.targets.iter().map(|target| u64::from(target.weight)).sum();
    let targets = route.targets.iter().map(|target| {
        let cluster = routes.config.cluster(target.cluster);
        let (app, service) = cluster.service.split_once('/').unwrap_or_default();
        Target {
            app: app.to_owned(),
            service: service.to_owned(),
            share: Figure(Some(f64::from(target.weight) / all as f64), Unit::Share),
            ready: cluster.endpoints.len(),
            absent: cluster.unready_reasons.clone(),
        }
    });
    targets.collect()
}

/// Goes the gateway's way with a URL, and sends nothing. A path alone is one of the app's own host.
fn test(routes: &GatewayRoutes, url: &str, app: &str) -> Result<Test, String> {
    let url = url.split('#').next().unwrap_or_default();
    let url = match url {
        _ if url.starts_with('/') => format!("http://{app}.localhost{url}"),
        _ if url.split(['/', '?']).next().is_some_and(|first| first.ends_with(':')) => {
            url.to_owned()
        }
        _ => format!("http://{url}"),
    };
    let uri: Uri = url.parse().map_err(|error| format!("`{url}` is no URL: {error}."))?;
    let refused = |refusal: synod_routing::BadRequestError| {
        format!("The gateway answers {}: {refusal}.", refusal.status())
    };
    let host = RequestHost::parse(uri.host().unwrap_or_default()).map_err(refused)?;
    let normal = normalize(uri.path()).map_err(refused)?;
    let (host, path, table) = (host.name(), as_matched(&normal), routes.public());
    let mut why = Vec::new();
    if path != uri.path() {
        why.push(format!("The path is matched as `{path}`."));
    }
    let winner = table.find(host, &path);
    if let Some(winner) = winner {
        table.check_slashes(host, &normal, winner).map_err(refused)?;
        why.push(format!(
            "Its host `{}` covers `{host}`, and `{path}` lies at or below its path `{}`.",
            winner.host, winner.path
        ));
    }
    let others =
        table.routes().filter(|route| winner.is_none_or(|winner| !std::ptr::eq(winner, *route)));
    for other in others.filter(|route| route.host.matches(host)) {
        let name = called(routes, other);
        why.push(match winner {
            Some(winner) if has_path_prefix(&path, &other.path) && other.host == winner.host => {
                format!("{name} fits too, but its path `{}` is shorter.", other.path)
            }
            _ if has_path_prefix(&path, &other.path) => {
                format!("{name} fits too, but its host `{}` is less exact.", other.host)
            }
            _ => format!(
                "{name} has the host, but the path is not below `{}` by whole segments.",
                other.path
            ),
        });
    }
    if winner.is_none() && !table.routes().any(|route| route.host.matches(host)) {
        why.push(format!("No rule has the host `{host}`. A route's host is `{app}.localhost` unless its `host` says otherwise."));
    }
    Ok(Test {
        verdict: Prose(
            winner.map_or("No rule takes it: the gateway answers 404.".to_owned(), |winner| {
                format!("{} takes it.", called(routes, winner))
            }),
        ),
        why: why.into_iter().map(Prose).collect(),
        targets: winner.map(|winner| targets(routes, winner)).unwrap_or_default(),
    })
}

fn called(routes: &GatewayRoutes, route: &HttpRoute) -> String {
    let first = targets(routes, route).into_iter().next();
    let (app, service) = first.map(|target| (target.app, target.service)).unwrap_or_default();
    match route.name.is_empty() {
        true => format!("The name of service `{app}/{service}`"),
        false => format!("Route `{app}/{}`", route.name),
    }
}

//! The gateway page, which lists routes and tests a URL against them.

use askama::Template;
use synod_proxy::{GatewayRoutes, RejectedObject};
use synod_routing::{
    ExplainRequest, ExplainedPolicy, ExplainedTarget, HostPattern, HttpRoute, RouteExplainer,
    RouteTimeout, route_url,
};
use synod_spec::RouteAction;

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
    conditions: String,
    url: Option<String>,
    /// The action of a route without targets.
    action: &'static str,
    policies: Vec<ExplainedPolicy>,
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
    is_served: bool,
    verdict: Prose,
    reasons: Vec<Prose>,
    targets: Vec<TargetRow>,
}

pub(super) async fn show(console: Console, frame: PageFrame) -> PageResult {
    frame.require_running_app()?;
    let routes = GatewayRoutes::read(&console.deps.store, &console.deps.node).await?;
    let traffic = AppTraffic::read(&console, &frame.app, frame.window).await?;
    let port = console.deps.gateway_port;
    let totals = match &console.deps.cluster_view {
        Some(view) => view.counters().await.traffic,
        None => console.deps.data_plane.traffic(),
    };
    let explainer = RouteExplainer {
        config: &routes.config,
        loopback_port: port,
        public_listeners: &console.deps.gateway_listen,
        rejections: &|route, policy| totals.rejections(route, policy),
    };
    let own = routes.loopback().routes().filter(|route| route.app == frame.app);
    let mut rules: Vec<_> = own.map(|route| RouteRow::new(route, &explainer, &traffic)).collect();
    rules.sort_by_key(|rule| rule.name.is_empty());
    let test = test_request(&frame).map(|request| RouteTest::new(&explainer, &request));
    render(&GatewayPage { frame, port, rules, rejected: routes.rejected, test })
}

/// Reads `[METHOD] URL` and a header from the form. A bare path uses the app's own host.
fn test_request(frame: &PageFrame) -> Option<ExplainRequest> {
    let line = frame.param("url")?.trim();
    let (method, url) = line.split_once(' ').unwrap_or(("GET", line));
    let url = match url.trim() {
        path if path.starts_with('/') => format!("{}.localhost{path}", frame.app),
        url => url.to_owned(),
    };
    let headers = frame.param("header").map(str::to_owned).into_iter().collect();
    Some(ExplainRequest { method: method.to_owned(), url, headers })
}

impl RouteRow {
    fn new(route: &HttpRoute, explainer: &RouteExplainer<'_>, traffic: &AppTraffic) -> Self {
        let is_named = !route.name.is_empty();
        let others = explainer.config.routes().iter().map(|it| &*it.spec);
        let url = match is_named {
            true => {
                route_url(&route.spec, others, explainer.loopback_port, explainer.public_listeners)
            }
            false => Some(format!("http://{}:{}/", route.host, explainer.loopback_port)),
        };
        let is_literal = matches!(route.host, HostPattern::Exact(_)) && !route.path.contains('{');
        let timeout = route.timeout.filter(|timeout| !matches!(timeout, RouteTimeout::Upload(_)));
        Self {
            name: route.name.clone(),
            host: route.host.to_string(),
            path: route.path.clone(),
            conditions: route.describe_conditions(),
            url: url.filter(|_| is_literal),
            action: match route.spec.action {
                RouteAction::Aggregate(_) => "aggregate",
                RouteAction::Forward | RouteAction::Tcp { .. } => "",
                RouteAction::Redirect(_) => "redirect",
                RouteAction::Respond(_) => "direct response",
            },
            policies: explainer.policies(route),
            targets: explainer.targets(route).into_iter().map(TargetRow::new).collect(),
            timeout: Quantity(
                timeout.map(|it| it.duration().as_micros() as f64),
                DisplayUnit::Micros,
            ),
            stats: is_named.then(|| traffic.stats(&traffic.sum(|_, name| name == route.name))),
        }
    }
}

impl TargetRow {
    fn new(target: ExplainedTarget) -> Self {
        let (app, service) = target.service.split_once('/').unwrap_or_default();
        Self {
            app: app.to_owned(),
            service: service.to_owned(),
            share: Quantity(Some(target.share), DisplayUnit::Ratio),
            ready: target.ready,
            unready_reasons: target.unready,
        }
    }
}

impl RouteTest {
    fn new(explainer: &RouteExplainer<'_>, request: &ExplainRequest) -> Self {
        let explanation = match explainer.explain(request) {
            Ok(explanation) => explanation,
            Err(error) => return Self { verdict: Prose(error.to_string()), ..Self::default() },
        };
        let verdict = match (explanation.route, explanation.targets.first()) {
            (Some(route), _) => format!("Route `{route}` matches."),
            (None, Some(to)) => format!("The host name of service `{}` matches.", to.service),
            (None, None) => "No route serves this request.".to_owned(),
        };
        let listener = explanation.listener.as_deref().unwrap_or("none serves HTTPS");
        let mut reasons = vec![format!("Listener: {listener}")];
        reasons.extend(explanation.policies.iter().map(|policy| format!("Policy {policy}")));
        reasons.extend(explanation.rewrite.map(|rewrite| format!("Rewrite: `{rewrite}`")));
        reasons.push(format!("Action: {}", explanation.action));
        reasons.extend(explanation.notes.iter().map(|note| format!("Note: {note}")));
        Self {
            is_served: !explanation.refused,
            verdict: Prose(verdict),
            reasons: reasons.into_iter().map(Prose).collect(),
            targets: explanation.targets.into_iter().map(TargetRow::new).collect(),
        }
    }
}

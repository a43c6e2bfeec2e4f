//! Translates one route. A route that a client cannot apply stays in the table and responds with
//! 503, so that its requests do not reach a laxer route.

use std::time::Duration;

use synod_routing::{ClusterIndex, HttpRoute, RouteTimeout, UpstreamProtocol};
use synod_spec::{HeaderChanges, Policies, Redirect, Resilience, Rewrite, RouteAction as Action};

use super::{Translator, matcher, retry};
use crate::proto::{
    ClusterWeight, DataSource, DirectResponseAction, HeaderValue, HeaderValueOption,
    MaxStreamDuration, RedirectAction, RegexMatchAndSubstitute, RegexMatcher, Route, RouteAction,
    RouteMatch, WeightedCluster,
};
use crate::{ClosedRoute, XdsClientKind};

const APPEND: u32 = 0;
const OVERWRITE: u32 = 2;
/// The statuses of redirects, in the order of Envoy's enum.
const REDIRECT_STATUSES: [u16; 5] = [301, 302, 303, 307, 308];

impl Translator<'_> {
    pub(super) fn translate_route(&mut self, route: &HttpRoute) -> Vec<Route> {
        let client = self.output.kind;
        let Some(conditions) = matcher::conditions(route, client) else { return Vec::new() };
        let name = if route.name.is_empty() { route.host.to_string() } else { route.full_name() };
        let paths = matcher::paths(route, &conditions);
        let built = self.check(route).and_then(|()| {
            let build = |(path, matcher): (String, RouteMatch)| {
                Ok(Route {
                    name: name.clone(),
                    matcher: Some(matcher),
                    ..self.build(route, &path)?
                })
            };
            paths.into_iter().map(build).collect()
        });
        built.unwrap_or_else(|reason| {
            let safe_regex = Some(matcher::every_spelling(route));
            let body = format!("route {name} is closed to xDS clients: {reason}\n");
            self.output.closed_routes.insert(ClosedRoute { route: name.clone(), client, reason });
            let matcher = Some(RouteMatch { safe_regex, ..conditions });
            vec![Route { name, matcher, ..respond(503, "text/plain", &body) }]
        })
    }

    /// Fails with the reason why the client must not serve `route`.
    fn check(&self, route: &HttpRoute) -> Result<(), String> {
        if let Some(reason) = &route.unavailable {
            return Err(reason.clone());
        }
        let keys = unsupported_keys(&route.spec, self.output.kind);
        if !keys.is_empty() {
            return Err(format!("only the gateway can apply `{}`", keys.join("`, `")));
        }
        for to in route.targets.iter().filter(|to| to.weight > 0) {
            let cluster = self.routing.config.cluster(to.cluster);
            if route.protected.contains_key(&to.cluster) {
                let service = &cluster.service;
                return Err(format!("only the gateway can guard the protected paths of {service}"));
            }
            if !self.can_call(to.cluster) {
                return Err(format!("port {} of {} is not gRPC", cluster.port, cluster.service));
            }
        }
        Ok(())
    }

    /// Builds the action for the requests whose path matches as `path`.
    fn build(&mut self, route: &HttpRoute, path: &str) -> Result<Route, String> {
        if let Some(port) = self.delegated_port(route) {
            let target = ClusterWeight { name: self.add_stable_address(port), weight: Some(1) };
            return Ok(Route { route: Some(forward_to(vec![target])), ..Route::default() });
        }
        let mut built = match &route.spec.action {
            Action::Redirect(to) => {
                Route { redirect: Some(redirect(route, to, path)), ..Route::default() }
            }
            Action::Respond(it) => respond(it.status, &it.content_type, &it.body),
            _ => Route { route: Some(self.forward(route, path)?), ..Route::default() },
        };
        let old_prefix = route.path.trim_end_matches('/');
        if route.spec.rewrite.prefix.is_some() && !old_prefix.is_empty() {
            built.request_headers_to_add.push(header("x-forwarded-prefix", old_prefix, OVERWRITE));
        }
        let Policies { request_headers, response_headers, .. } = &route.spec.policies;
        built.request_headers_to_add.extend(additions(request_headers));
        built.request_headers_to_remove.clone_from(&request_headers.remove);
        built.response_headers_to_add.extend(additions(response_headers));
        built.response_headers_to_remove.clone_from(&response_headers.remove);
        Ok(built)
    }

    /// Returns the port of a route with `for` whose requests must go unchanged to that port's
    /// stable address. Otherwise a target's stable address would apply such routes a second time.
    fn delegated_port(&self, route: &HttpRoute) -> Option<ClusterIndex> {
        let port = route.spec.attached_to.as_ref()?;
        route.targets.iter().find(|to| to.weight > 0 && self.uses_stable_address(to.cluster))?;
        let service = format!("{}/{}", route.app, port.service);
        let mut clusters = self.routing.config.clusters().iter();
        clusters.position(|it| it.service == service && it.port == port.port).map(ClusterIndex)
    }

    fn forward(&mut self, route: &HttpRoute, path: &str) -> Result<RouteAction, String> {
        let retry = self.setting(route, "retry", |it| it.retry.clone())?;
        let deadline = self.setting(route, "deadline", |it| it.deadline)?;
        let (mut clusters, mut is_grpc) = (Vec::new(), true);
        for to in route.targets.iter().filter(|to| to.weight > 0) {
            is_grpc &= self.routing.config.cluster(to.cluster).protocol == UpstreamProtocol::Http2;
            let name = self.add_target(to.cluster, route);
            clusters.push(ClusterWeight { name, weight: Some(to.weight) });
        }
        // As in the gateway, a route's `timeout` does not apply to gRPC.
        let (total, idle) = match route.timeout.filter(|_| !is_grpc) {
            Some(RouteTimeout::Total(limit)) => (Some(limit.min(deadline.unwrap_or(limit))), None),
            Some(RouteTimeout::Idle(limit)) if deadline.is_none() => (None, Some(limit)),
            _ => (deadline, None),
        };
        let mut action = forward_to(clusters);
        action.retry_policy = retry::policy(retry.as_ref(), self.output.kind);
        action.idle_timeout = idle.map(Into::into);
        let max_stream_duration = Some(total.unwrap_or_default().into());
        match self.output.kind {
            XdsClientKind::Envoy => action.timeout = max_stream_duration,
            XdsClientKind::Grpc => {
                action.max_stream_duration = Some(MaxStreamDuration { max_stream_duration });
            }
        }
        action.host_rewrite_literal.clone_from(&route.spec.rewrite.host);
        action.prefix_rewrite = new_prefix(route, path).unwrap_or_default();
        action.regex_rewrite = route.spec.rewrite.path.as_ref().map(|it| RegexMatchAndSubstitute {
            pattern: Some(RegexMatcher { regex: "^.+$".into() }),
            substitution: it.replace('\\', r"\\"),
        });
        Ok(action)
    }

    /// Returns the route's setting, or else that of its targets. xDS has one for a whole split.
    fn setting<T: PartialEq>(
        &self,
        route: &HttpRoute,
        key: &str,
        read: impl Fn(&Resilience) -> Option<T>,
    ) -> Result<Option<T>, String> {
        if let Some(own) = read(&route.spec.policies.resilience) {
            return Ok(Some(own));
        }
        let targets = route.targets.iter().filter(|to| to.weight > 0);
        let mut values =
            targets.map(|to| read(&self.routing.config.cluster(to.cluster).resilience));
        let first = values.next().flatten();
        match values.all(|value| value == first) {
            true => Ok(first),
            false => Err(format!("its targets differ in `{key}`; set it on the route")),
        }
    }
}

/// Returns the manifest keys of `route` that the client cannot apply.
fn unsupported_keys(route: &synod_spec::Route, kind: XdsClientKind) -> Vec<&'static str> {
    // Destructure exhaustively, so that a new policy cannot be missed.
    let Policies {
        shared: _,
        allow,
        deny,
        cors,
        auth,
        rates,
        concurrency,
        max_body,
        request_headers,
        response_headers,
        compress,
        resilience: _,
    } = &route.policies;
    let is_grpc = kind == XdsClientKind::Grpc;
    let keys = [
        ("aggregate", matches!(route.action, Action::Aggregate(_))),
        ("allow", !allow.is_empty()),
        ("auth", auth.is_some()),
        ("compress", *compress),
        ("concurrency", concurrency.is_some()),
        ("cors", cors.is_some()),
        ("deny", !deny.is_empty()),
        ("max_body", max_body.is_some()),
        ("rate", !rates.is_empty()),
        ("sticky", route.sticky.is_some()),
        ("redirect", is_grpc && matches!(route.action, Action::Redirect(_))),
        ("request_headers", is_grpc && *request_headers != HeaderChanges::default()),
        ("respond", is_grpc && matches!(route.action, Action::Respond(_))),
        ("response_headers", is_grpc && *response_headers != HeaderChanges::default()),
        ("rewrite", is_grpc && route.rewrite != Rewrite::default()),
    ];
    keys.into_iter().filter(|(_, is_unsupported)| *is_unsupported).map(|(key, _)| key).collect()
}

/// Returns the last route of each host. gRPC rejects a host without routes.
pub(super) fn not_found() -> Route {
    let matcher = Some(RouteMatch { prefix: Some("/".into()), ..RouteMatch::default() });
    Route { matcher, ..respond(404, "text/plain", "no route matches\n") }
}

fn forward_to(clusters: Vec<ClusterWeight>) -> RouteAction {
    RouteAction {
        weighted_clusters: Some(WeightedCluster { clusters }),
        // Envoy's default is 15 seconds.
        timeout: Some(Duration::ZERO.into()),
        ..RouteAction::default()
    }
}

/// Returns a direct response, for which a gRPC client fails the call with `UNAVAILABLE`.
fn respond(status: u16, content_type: &str, body: &str) -> Route {
    let body = (!body.is_empty()).then(|| DataSource { inline_string: body.to_owned() });
    Route {
        direct_response: Some(DirectResponseAction { status: status.into(), body }),
        response_headers_to_add: vec![header("content-type", content_type, OVERWRITE)],
        ..Route::default()
    }
}

fn redirect(route: &HttpRoute, to: &Redirect, path: &str) -> RedirectAction {
    let code = (0..).zip(REDIRECT_STATUSES).find(|(_, status)| *status == to.status);
    // A new scheme resets the port. Envoy drops the request's port only together with its host.
    let default_port = to.scheme.as_deref().filter(|_| to.host.is_none());
    let default_port = default_port.map(|scheme| if scheme == "https" { 443 } else { 80 });
    RedirectAction {
        host_redirect: to.host.clone().unwrap_or_default(),
        path_redirect: route.spec.rewrite.path.clone(),
        response_code: code.map_or(0, |(code, _)| code),
        prefix_rewrite: new_prefix(route, path),
        scheme_redirect: to.scheme.clone(),
        port_redirect: to.port.or(default_port).map_or(0, u32::from),
    }
}

/// Returns the replacement for the matched `path`.
fn new_prefix(route: &HttpRoute, path: &str) -> Option<String> {
    route.spec.rewrite.prefix.as_ref().and_then(|_| route.rewrite_path(path))
}

fn additions(changes: &HeaderChanges) -> impl Iterator<Item = HeaderValueOption> {
    let set = changes.set.iter().map(|(name, value)| header(name, value, OVERWRITE));
    set.chain(changes.add.iter().map(|(name, value)| header(name, value, APPEND)))
}

fn header(name: &str, value: &str, append_action: u32) -> HeaderValueOption {
    // Envoy reads `%` as the start of a variable.
    let header = Some(HeaderValue { key: name.to_owned(), value: value.replace('%', "%%") });
    HeaderValueOption { header, append_action, keep_empty_value: true }
}

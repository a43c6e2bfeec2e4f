//! Explains what the gateway would do with a request, without sending it.

mod policies;

use http::{HeaderMap, HeaderName, HeaderValue, Method, Uri};
use serde::{Deserialize, Serialize};
use synod_spec::RouteAction;
use thiserror::Error;

pub use self::policies::ExplainedPolicy;
use crate::route_url::parse_listener;
use crate::{
    HostPattern, HttpRoute, LOOPBACK_LISTENER, ListenerConfig, PUBLIC_LISTENER, RequestHost,
    RouteError, RouteRequest, RouteTable, RoutingConfig, as_forwarded, as_matched, normalize,
};

/// The maximum number of other routes that an explanation mentions.
const OTHER_ROUTES_MAX: usize = 10;

/// A request to explain.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct ExplainRequest {
    pub method: String,
    /// The scheme defaults to `http`.
    pub url: String,
    /// Each as `Name: value`.
    #[serde(default)]
    pub headers: Vec<String>,
}

/// The gateway's handling of a hypothetical request.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct RouteExplanation {
    /// The listener's URL. Null if none is open for the request's scheme.
    pub listener: Option<String>,
    /// Whether the listener is public.
    pub public: bool,
    /// `<app>/<name>`. Null for a service's own host name, and if no route serves the request.
    pub route: Option<String>,
    /// The route's policies, in the order in which they apply.
    pub policies: Vec<ExplainedPolicy>,
    /// The action for a request that passes the policies.
    pub action: String,
    /// The status, if the gateway responds without calling a service.
    pub status: Option<u16>,
    /// Whether the gateway refuses the request before it applies any policy.
    pub refused: bool,
    /// The host, path and query that the service gets, if the route rewrites them.
    pub rewrite: Option<String>,
    pub targets: Vec<ExplainedTarget>,
    /// Further details, such as why other routes do not apply.
    pub notes: Vec<String>,
}

/// A service that a route forwards to.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct ExplainedTarget {
    /// `<app>/<service>`.
    pub service: String,
    pub port: String,
    /// The share of requests, from 0 to 1.
    pub share: f64,
    /// The number of ready instances.
    pub ready: usize,
    /// Why the other instances get no requests.
    pub unready: Vec<String>,
}

#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum ExplainError {
    /// Holds only the position, since a header may contain a credential.
    #[error("header number {0} is not valid; write it as `Name: value`")]
    Header(usize),
    #[error("{0:?} is not a valid method; use one such as GET")]
    Method(String),
    #[error("{0:?} is not a valid URL; write it as http://HOST/PATH or https://HOST/PATH")]
    Url(String),
}

/// The state of a gateway that explanations are based on.
pub struct RouteExplainer<'a> {
    pub config: &'a RoutingConfig,
    pub loopback_port: u16,
    /// Each as `scheme://address:port`.
    pub public_listeners: &'a [String],
    /// Returns the number of requests that a route's policy has rejected.
    pub rejections: &'a dyn Fn(&HttpRoute, &str) -> u64,
}

impl RouteExplainer<'_> {
    /// # Errors
    /// Fails if the method, the URL or a header is malformed.
    pub fn explain(&self, request: &ExplainRequest) -> Result<RouteExplanation, ExplainError> {
        let (method, uri, headers) = request.parse()?;
        let mut explanation = self.select_listener(&uri);
        if let Err(error) = self.route(method.as_str(), &uri, &headers, &mut explanation) {
            explanation.action = format!("respond with {}: {error}", error.status());
            (explanation.status, explanation.refused) = (Some(error.status()), true);
        }
        Ok(explanation)
    }

    #[must_use]
    pub fn targets(&self, route: &HttpRoute) -> Vec<ExplainedTarget> {
        let total: f64 = route.targets.iter().map(|target| f64::from(target.weight)).sum();
        let targets = route.targets.iter().map(|target| {
            let cluster = self.config.cluster(target.cluster);
            ExplainedTarget {
                service: cluster.service.clone(),
                port: cluster.port.clone(),
                share: f64::from(target.weight) / total.max(1.0),
                ready: cluster.endpoints.len(),
                unready: cluster.unready_reasons.clone(),
            }
        });
        targets.collect()
    }

    /// Prefers the listener with the URL's port. A load balancer may change the port, so the scheme
    /// and the host decide otherwise.
    fn select_listener(&self, uri: &Uri) -> RouteExplanation {
        let scheme = format!("{}:", uri.scheme_str().unwrap_or_default());
        let has_port =
            |url| parse_listener(url).is_some_and(|it| uri.port_u16() == Some(it.1.port()));
        let mut listeners = self.public_listeners.iter().filter(|url| url.starts_with(&scheme));
        let by_port = listeners.clone().find(|url| has_port(url));
        let listener = by_port.or(listeners.next()).cloned();
        let is_local = uri.port_u16() == Some(self.loopback_port)
            || HostPattern::parse(uri.host().unwrap_or_default()).is_localhost();
        let public = scheme == "https:" || by_port.is_some() || listener.is_some() && !is_local;
        let loopback = format!("http://127.0.0.1:{}", self.loopback_port);
        let listener = if public { listener } else { Some(loopback) };
        RouteExplanation { listener, public, ..RouteExplanation::default() }
    }

    fn route(
        &self,
        method: &str,
        uri: &Uri,
        headers: &HeaderMap,
        out: &mut RouteExplanation,
    ) -> Result<(), RouteError> {
        let name = if out.public { PUBLIC_LISTENER } else { LOOPBACK_LISTENER };
        let Some(ListenerConfig::Http(table)) = self.config.listener(name) else { return Ok(()) };
        let authority = headers.get(http::header::HOST).and_then(|host| host.to_str().ok());
        let authority = authority.or(uri.authority().map(AsRef::as_ref)).unwrap_or_default();
        let (host, scheme) = (RequestHost::parse(authority)?, uri.scheme_str().unwrap_or_default());
        if out.public && scheme == "http" && self.config.is_tls_host(host.name()) {
            (out.action, out.status) = ("redirect to HTTPS with 308".into(), Some(308));
            return Ok(());
        }
        let (path, query) = (&*as_forwarded(uri.path())?, uri.query());
        let request = RouteRequest { method, host: host.name(), path, query, headers };
        let result = table.resolve(&request);
        out.notes = notes(table, &request, result.as_ref().ok().copied());
        if scheme == "https" && !self.config.is_tls_host(host.name()) {
            out.notes
                .push("no public route for this host sets `tls`, so it has no certificate".into());
        }
        let route = result?;
        out.route = (!route.name.is_empty()).then(|| route.full_name());
        out.policies = self.policies(route);
        out.targets = self.targets(route);
        (out.action, out.status) = match &route.spec.action {
            RouteAction::Aggregate(parts) => {
                let calls = parts.iter().map(|(name, part)| {
                    format!("{name} from {}:{}", part.call.service, part.call.path)
                });
                (format!("aggregate {}", calls.collect::<Vec<_>>().join(", ")), None)
            }
            RouteAction::Forward | RouteAction::Tcp { .. } => {
                out.rewrite = rewritten(route, authority, &request);
                ("forward".into(), None)
            }
            RouteAction::Redirect(to) => {
                let location = route.location(to, scheme, &host, path, query);
                (format!("redirect to {location} with {}", to.status), Some(to.status))
            }
            RouteAction::Respond(it) => (format!("respond with {}", it.status), Some(it.status)),
        };
        Ok(())
    }
}

impl ExplainRequest {
    fn parse(&self) -> Result<(Method, Uri, HeaderMap), ExplainError> {
        let method = self.method.to_ascii_uppercase().parse();
        let method = method.map_err(|_| ExplainError::Method(self.method.clone()))?;
        let has_scheme = self.url.split(['/', '?']).next().is_some_and(|it| it.ends_with(':'));
        let uri = format!("{}{}", if has_scheme { "" } else { "http://" }, self.url).parse().ok();
        let uri = uri.filter(|uri: &Uri| matches!(uri.scheme_str(), Some("http" | "https")));
        let uri = uri.ok_or_else(|| ExplainError::Url(self.url.clone()))?;
        let mut headers = HeaderMap::new();
        for (index, line) in self.headers.iter().enumerate() {
            let appended = line.split_once(':').and_then(|(name, value)| {
                let value = HeaderValue::from_str(value.trim()).ok()?;
                headers.try_append(name.parse::<HeaderName>().ok()?, value).ok()
            });
            appended.ok_or(ExplainError::Header(index + 1))?;
        }
        Ok((method, uri, headers))
    }
}

fn rewritten(route: &HttpRoute, authority: &str, request: &RouteRequest<'_>) -> Option<String> {
    let (host, path) = (route.spec.rewrite.host.as_deref(), route.rewrite_path(request.path));
    let query = request.query.map(|query| format!("?{query}")).unwrap_or_default();
    (host.is_some() || path.is_some()).then(|| {
        format!("{}{}{query}", host.unwrap_or(authority), path.as_deref().unwrap_or(request.path))
    })
}

/// Explains why the other routes for the request's host do not serve it.
fn notes(
    table: &RouteTable,
    request: &RouteRequest<'_>,
    winner: Option<&HttpRoute>,
) -> Vec<String> {
    let normalized = normalize(request.path).unwrap_or_default();
    let path = as_matched(&normalized);
    let mut others: Vec<_> = table.routes().filter(|it| it.host.matches(request.host)).collect();
    if others.is_empty() {
        return vec![format!("no route of this listener has the host `{}`", request.host)];
    }
    others
        .retain(|route| !route.name.is_empty() && winner.is_none_or(|it| it.index != route.index));
    others.sort_by_key(|route| !matches_path(route, &path));
    // Routes for other paths are of interest only if none serves the request.
    others.retain(|route| winner.is_none() || matches_path(route, &path));
    let notes = others.into_iter().take(OTHER_ROUTES_MAX).map(|route| {
        let reason = match (matches_path(route, &path), request.meets(&route.spec)) {
            (true, true) if winner.is_none() => "matches".to_owned(),
            (true, true) => "also matches, but has lower precedence".to_owned(),
            _ => format!("needs `{}` {}", route.path, route.describe_conditions()),
        };
        format!("route {} {}", route.full_name(), reason.trim_end())
    });
    let respelled = (path != request.path).then(|| format!("the path is matched as `{path}`"));
    respelled.into_iter().chain(notes).collect()
}

fn matches_path(route: &HttpRoute, path: &str) -> bool {
    let mut segments = path.split('/').skip(1);
    route.segments().all(|literal| {
        segments
            .next()
            .is_some_and(|segment| literal.map_or(!segment.is_empty(), |it| it == segment))
    }) && (!route.spec.conditions.exact || segments.next().is_none())
}

impl HttpRoute {
    /// Describes the conditions besides host and path, as in `(exact, GET or PUT, ?a=b)`.
    #[must_use]
    pub fn describe_conditions(&self) -> String {
        let conditions = &self.spec.conditions;
        let mut parts = Vec::from_iter(conditions.exact.then(|| "exact".to_owned()));
        parts.extend(Some(conditions.methods.join(" or ")).filter(|text| !text.is_empty()));
        parts.extend(conditions.headers.iter().map(|(name, value)| format!("{name}: {value}")));
        parts.extend(conditions.query.iter().map(|(name, value)| format!("?{name}={value}")));
        if parts.is_empty() { String::new() } else { format!("({})", parts.join(", ")) }
    }
}

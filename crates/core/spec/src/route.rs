//! Gateway routes: the requests that they match, and what they do with them.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use crate::{AuthEndpoint, ForwardAuth, JwtAuth, JwtKeys, Listener, Policies};

/// The default `timeout` of a route.
pub const ROUTE_TIMEOUT: Duration = Duration::from_secs(30);

/// A gateway rule that maps a host and a path to an action.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Route {
    pub name: String,
    /// The host to match: an exact name, or `*.` and a suffix.
    pub host: String,
    /// The path prefix to match, by whole segments.
    pub path: String,
    /// The weighted targets; empty for an action without targets.
    pub to: Vec<RouteTarget>,
    /// The timeout for a whole request. The [default](ROUTE_TIMEOUT) limits only idle time.
    pub timeout: Duration,
    pub conditions: RouteConditions,
    pub action: RouteAction,
    pub rewrite: Rewrite,
    pub sticky: Option<StickyKey>,
    pub tls: Option<RouteTls>,
    pub policies: Policies,
    /// The manifest's `for`. The route then applies to calls at this port's stable address, and not
    /// to the gateway's listeners. Its `host` is empty.
    pub attached_to: Option<ServicePort>,
}

/// A named port of a service.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ServicePort {
    pub service: String,
    pub port: String,
}

impl Default for Route {
    fn default() -> Self {
        Self {
            name: String::new(),
            host: String::new(),
            path: "/".to_owned(),
            to: Vec::new(),
            timeout: ROUTE_TIMEOUT,
            conditions: RouteConditions::default(),
            action: RouteAction::Forward,
            rewrite: Rewrite::default(),
            sticky: None,
            tls: None,
            policies: Policies::default(),
            attached_to: None,
        }
    }
}

impl Route {
    /// Returns whether the route only forwards a host and a path prefix to its targets.
    #[must_use]
    pub fn is_plain(&self) -> bool {
        self.conditions == RouteConditions::default()
            && self.action == RouteAction::Forward
            && self.rewrite == Rewrite::default()
            && self.sticky.is_none()
            && self.tls.is_none()
            && self.policies == Policies::default()
    }

    #[must_use]
    pub fn is_tcp(&self) -> bool {
        matches!(self.action, RouteAction::Tcp { .. })
    }

    /// Returns the secrets that `tls` and `auth` name.
    #[must_use]
    pub fn secret_names(&self) -> BTreeSet<&str> {
        let mut names = BTreeSet::new();
        if let Some(RouteTls::Secrets { cert, key }) = &self.tls {
            names.extend([cert.as_str(), key.as_str()]);
        }
        let Some(auth) = &self.policies.auth else { return names };
        if let Some(JwtAuth { keys: JwtKeys::Secret(name), .. }) = &auth.jwt {
            names.insert(name);
        }
        let api_keys = auth.keys.iter().flat_map(|keys| keys.consumers.values());
        names
            .extend(api_keys.chain(auth.basic.values()).chain(&auth.client_ca).map(String::as_str));
        names
    }

    /// Returns the endpoints of services that the gateway calls to aggregate or to authenticate.
    #[must_use]
    pub fn calls(&self) -> Vec<&Listener> {
        let mut calls = Vec::new();
        if let RouteAction::Aggregate(parts) = &self.action {
            calls.extend(parts.values().map(|part| &part.call));
        }
        let Some(auth) = &self.policies.auth else { return calls };
        if let Some(JwtAuth { keys: JwtKeys::Jwks(AuthEndpoint::Service(call)), .. }) = &auth.jwt {
            calls.push(call);
        }
        if let Some(ForwardAuth { to: AuthEndpoint::Service(call), .. }) = &auth.forward {
            calls.push(call);
        }
        calls
    }

    /// Returns the services that the route forwards to or calls.
    #[must_use]
    pub fn service_names(&self) -> BTreeSet<&str> {
        let called = self.calls().into_iter().map(|call| call.service.as_str());
        self.to.iter().map(|target| target.service.as_str()).chain(called).collect()
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RouteTarget {
    pub service: String,
    pub port: String,
    /// The target's relative share of requests. At least one weight of a route is not zero.
    pub weight: u32,
}

/// The conditions of a route besides its host and path. All must hold.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RouteConditions {
    /// Whether the path must match as a whole instead of as a prefix.
    pub exact: bool,
    /// Upper-case methods; empty for all.
    pub methods: Vec<String>,
    /// Exact values, by lower-case header name.
    pub headers: BTreeMap<String, String>,
    /// Exact values, by query parameter.
    pub query: BTreeMap<String, String>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum RouteAction {
    /// Calls services and returns one JSON object, with a member for each part.
    Aggregate(BTreeMap<String, AggregatePart>),
    /// Forwards HTTP requests to the route's targets.
    #[default]
    Forward,
    Redirect(Redirect),
    Respond(DirectResponse),
    /// Relays connections from this port of the public addresses to the route's only target.
    Tcp {
        port: u16,
    },
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AggregatePart {
    /// The path and query may contain `{capture}` and `{part.field}`.
    pub call: Listener,
    pub optional: bool,
    pub timeout: Option<Duration>,
}

/// Unset fields keep the request's value. The route's [`Rewrite`] changes the path.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Redirect {
    pub scheme: Option<String>,
    pub host: Option<String>,
    pub port: Option<u16>,
    pub status: u16,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DirectResponse {
    pub status: u16,
    pub content_type: String,
    pub body: String,
}

/// Changes to the request's target. At most one of `prefix` and `path` is set.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Rewrite {
    pub host: Option<String>,
    /// Replaces the matched prefix. `strip = true` sets it to `/`.
    pub prefix: Option<String>,
    /// Replaces the whole path.
    pub path: Option<String>,
}

/// The value that keeps a client on one target of a split.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum StickyKey {
    Address,
    Consumer,
    /// The gateway sets this cookie if the request lacks it.
    Cookie(String),
    Header(String),
}

/// The source of the certificate for a route's host.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RouteTls {
    Acme,
    /// The development CA.
    Local,
    /// The names of the secrets with the PEM chain and its key.
    Secrets {
        cert: String,
        key: String,
    },
}

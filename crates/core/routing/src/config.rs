//! A proxy's immutable configuration: listeners → routes → clusters → endpoints.
//!
//! A [`RoutingConfig`] is compiled off the request path, validated by [`RoutingConfig::new`], and
//! swapped in atomically. A request keeps the configuration that it started with.

use std::collections::BTreeMap;
use std::sync::Arc;

use synod_spec::{Resilience, Route};
use thiserror::Error;

use crate::host_map::HostMap;
use crate::{
    ClusterIndex, EndpointAddress, ErrorCause, HostPattern, HttpRoute, ProtectedPaths, RouteIndex,
    RouteTable, UpstreamEndpoint, VersionSplit,
};

/// The name of the listener that serves all routes and services on loopback.
pub const LOOPBACK_LISTENER: &str = "gateway";

/// The name of the table that all public HTTP and HTTPS listeners use.
pub const PUBLIC_LISTENER: &str = "public";

/// The name of the listener at which Kubernetes Pods reach all stable addresses.
pub const INTERNAL_LISTENER: &str = "internal";

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RoutingConfig {
    revision: u64,
    listeners: BTreeMap<String, ListenerConfig>,
    clusters: Vec<UpstreamCluster>,
    routes: Vec<HttpRoute>,
    /// By the name of the listener.
    tcp_routes: BTreeMap<String, TcpRoute>,
    public_hosts: HostMap<PublicHost>,
    internal_hosts: Option<BTreeMap<String, String>>,
}

impl RoutingConfig {
    /// Creates a configuration that reflects the store at `revision`.
    ///
    /// # Errors
    /// Fails if a listener or route refers to a cluster that does not exist.
    pub fn new(
        revision: u64,
        mut listeners: BTreeMap<String, ListenerConfig>,
        clusters: Vec<UpstreamCluster>,
    ) -> Result<Self, RoutingConfigError> {
        for (name, listener) in &listeners {
            let is_dangling = match listener {
                ListenerConfig::Http(table) => table
                    .routes()
                    .flat_map(|route| &route.targets)
                    .any(|target| target.cluster.0 >= clusters.len()),
                ListenerConfig::Tcp(cluster) => cluster.0 >= clusters.len(),
            };
            if is_dangling {
                return Err(RoutingConfigError::UnknownCluster { listener: name.clone() });
            }
        }
        let mut routes = index_routes(&mut listeners);
        link_protected_paths(&mut listeners, &mut routes);
        let public_hosts = public_hosts(listeners.get(PUBLIC_LISTENER));
        Ok(Self {
            revision,
            listeners,
            clusters,
            routes,
            tcp_routes: BTreeMap::new(),
            public_hosts,
            internal_hosts: None,
        })
    }

    /// Sets the routes behind TCP listeners, by the name of the listener.
    #[must_use]
    pub fn with_tcp_routes(self, tcp_routes: BTreeMap<String, TcpRoute>) -> Self {
        Self { tcp_routes, ..self }
    }

    /// Enables the [`INTERNAL_LISTENER`]. `hosts` maps the first label of a request's host to the
    /// listener whose routes apply.
    #[must_use]
    pub fn with_internal_hosts(mut self, hosts: BTreeMap<String, String>) -> Self {
        let no_routes = ListenerConfig::Http(RouteTable::default());
        self.listeners.insert(INTERNAL_LISTENER.to_owned(), no_routes);
        Self { internal_hosts: Some(hosts), ..self }
    }

    #[must_use]
    pub fn has_internal_hosts(&self) -> bool {
        self.internal_hosts.is_some()
    }

    /// Returns the listener that routes a request for `host`, which has arrived at listener `name`.
    #[must_use]
    pub fn listener_for_host(&self, name: &str, host: &str) -> Option<&ListenerConfig> {
        match &self.internal_hosts {
            Some(hosts) if name == INTERNAL_LISTENER => {
                self.listener(hosts.get(host.split('.').next()?)?)
            }
            _ => self.listener(name),
        }
    }

    /// Returns the HTTP routes of all listeners, indexed by [`RouteIndex`].
    #[must_use]
    pub fn routes(&self) -> &[HttpRoute] {
        &self.routes
    }

    /// Returns the TCP routes with the names of their listeners.
    pub fn tcp_routes(&self) -> impl Iterator<Item = (&str, &TcpRoute)> {
        self.tcp_routes.iter().map(|(listener, route)| (&**listener, route))
    }

    #[must_use]
    pub fn tcp_route(&self, listener: &str) -> Option<&TcpRoute> {
        self.tcp_routes.get(listener)
    }

    /// Returns whether a public route for `host` sets `tls`.
    #[must_use]
    pub fn is_tls_host(&self, host: &str) -> bool {
        self.public_hosts.matching(host).any(|host| host.has_tls)
    }

    /// Returns whether a public route for `host` checks client certificates.
    #[must_use]
    pub fn wants_client_cert(&self, host: &str) -> bool {
        self.public_hosts.matching(host).any(|host| host.wants_client_cert)
    }

    /// Returns the store revision that this configuration was compiled from.
    #[must_use]
    pub fn revision(&self) -> u64 {
        self.revision
    }

    #[must_use]
    pub fn listener(&self, name: &str) -> Option<&ListenerConfig> {
        self.listeners.get(name)
    }

    pub fn listeners(&self) -> impl Iterator<Item = &ListenerConfig> {
        self.listeners.values()
    }

    /// Returns the clusters, indexed by [`ClusterIndex`].
    #[must_use]
    pub fn clusters(&self) -> &[UpstreamCluster] {
        &self.clusters
    }

    /// Returns the cluster at `id`.
    ///
    /// # Panics
    /// May panic if `id` belongs to another configuration.
    #[must_use]
    pub fn cluster(&self, id: ClusterIndex) -> &UpstreamCluster {
        &self.clusters[id.0]
    }
}

fn routes_mut(
    listeners: &mut BTreeMap<String, ListenerConfig>,
) -> impl Iterator<Item = &mut HttpRoute> {
    listeners.values_mut().flat_map(|listener| match listener {
        ListenerConfig::Http(table) => &mut table.routes[..],
        ListenerConfig::Tcp(_) => &mut [],
    })
}

/// Gives all copies of a route the same index, and returns one copy for each index.
fn index_routes(listeners: &mut BTreeMap<String, ListenerConfig>) -> Vec<HttpRoute> {
    let mut indexes = BTreeMap::new();
    let mut routes = Vec::new();
    for route in routes_mut(listeners) {
        // The routes of services' own addresses differ only in their targets.
        let clusters: Vec<_> = route.targets.iter().map(|target| target.cluster).collect();
        let next = RouteIndex(routes.len());
        route.index = *indexes.entry((route.full_name(), clusters)).or_insert(next);
        if route.index == next {
            routes.push(route.clone());
        }
    }
    routes
}

/// Gives each route the protected paths of the clusters that it reaches. Only the gateway's routes
/// protect paths.
fn link_protected_paths(
    listeners: &mut BTreeMap<String, ListenerConfig>,
    routes: &mut [HttpRoute],
) {
    let mut paths = BTreeMap::<_, ProtectedPaths>::new();
    for route in routes.iter().filter(|route| route.is_protected() && !route.is_service_route()) {
        let route = Arc::new(route.clone());
        for target in &route.targets {
            paths.entry(target.cluster).or_default().insert(Arc::clone(&route));
        }
    }
    let paths: BTreeMap<_, _> =
        paths.into_iter().map(|(id, paths)| (id, Arc::new(paths))).collect();
    for route in routes_mut(listeners).chain(routes) {
        // Policies of the gateway's routes do not apply to calls at a service's stable address.
        if route.is_service_route() && route.host == HostPattern::Any {
            continue;
        }
        let called = route.calls.iter().map(|(_, cluster)| *cluster);
        let clusters = route.targets.iter().map(|target| target.cluster).chain(called);
        route.protected = clusters.filter_map(|id| Some((id, paths.get(&id)?.clone()))).collect();
    }
}

fn public_hosts(listener: Option<&ListenerConfig>) -> HostMap<PublicHost> {
    let mut hosts = HostMap::<PublicHost>::default();
    let Some(ListenerConfig::Http(table)) = listener else { return hosts };
    for route in table.routes() {
        let host = hosts.entry(&route.host);
        host.has_tls |= route.spec.tls.is_some();
        host.wants_client_cert |= route.spec.policies.auth.iter().any(|it| it.client_ca.is_some());
    }
    hosts
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct PublicHost {
    has_tls: bool,
    wants_client_cert: bool,
}

/// The route behind a [`ListenerConfig::Tcp`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TcpRoute {
    pub app: String,
    pub spec: Arc<Route>,
    /// The port to open on the public addresses. `None` for the route's stable address.
    pub public_port: Option<u16>,
}

/// A configuration is inconsistent.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum RoutingConfigError {
    #[error("listener `{listener}` refers to a cluster that does not exist")]
    UnknownCluster { listener: String },
}

/// The handling of a listener's connections.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ListenerConfig {
    /// HTTP/1.1 and HTTP/2, routed by the table.
    Http(RouteTable),
    /// Raw TCP, relayed to a cluster.
    Tcp(ClusterIndex),
}

/// One port of a service, and the instances that serve it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct UpstreamCluster {
    /// `<app>/<service>`.
    pub service: String,
    /// The name of the service's port.
    pub port: String,
    /// The service's settings, which those of a route override.
    pub resilience: Resilience,
    pub protocol: UpstreamProtocol,
    /// The ready instances, in order of priority.
    pub endpoints: Vec<UpstreamEndpoint>,
    /// Addresses of instances that are about to be stopped.
    pub draining: Vec<EndpointAddress>,
    /// One line per unready instance that explains its state.
    pub unready_reasons: Vec<String>,
    /// Whether an unready instance is being replaced, so that requests may wait for its successor
    /// instead of failing.
    pub is_being_replaced: bool,
    /// Set during a rollout.
    pub split: Option<VersionSplit>,
}

impl UpstreamCluster {
    /// Returns the next index into `endpoints`, round-robin. The caller increments `cursor` for
    /// each call.
    ///
    /// # Errors
    /// Fails with [`ErrorCause::NoEndpoints`] if there are no endpoints.
    pub fn pick(&self, cursor: usize) -> Result<usize, ErrorCause> {
        cursor.checked_rem(self.endpoints.len()).ok_or_else(|| ErrorCause::NoEndpoints {
            service: self.service.clone(),
            unready_reasons: self.unready_reasons.clone(),
        })
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum UpstreamProtocol {
    Http1,
    /// Cleartext HTTP/2 with prior knowledge, as used by gRPC.
    Http2,
    Tcp,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn picks_endpoints_round_robin() {
        let endpoint =
            |n: u16| UpstreamEndpoint::direct(format!("i{n}"), ([127, 0, 0, 1], n).into());
        let mut cluster = UpstreamCluster {
            service: "shop/stock".into(),
            port: "http".into(),
            resilience: Resilience::default(),
            protocol: UpstreamProtocol::Http1,
            endpoints: (1..=3).map(endpoint).collect(),
            draining: vec![],
            unready_reasons: vec!["stock-3 restarts in 4s".into()],
            is_being_replaced: false,
            split: None,
        };
        let picks: Vec<_> =
            (usize::MAX - 2..=usize::MAX).map(|n| cluster.pick(n).unwrap()).collect();
        assert_eq!(picks.iter().sum::<usize>(), 3, "each once: {picks:?}");
        cluster.endpoints.clear();
        let cause = cluster.pick(0).unwrap_err();
        assert_eq!(cause.to_string(), "no ready instance of shop/stock: stock-3 restarts in 4s");
    }

    #[test]
    fn rejects_unknown_cluster() {
        let listeners = BTreeMap::from([("tcp".to_owned(), ListenerConfig::Tcp(ClusterIndex(0)))]);
        let error = RoutingConfig::new(1, listeners, vec![]).unwrap_err();
        assert_eq!(error, RoutingConfigError::UnknownCluster { listener: "tcp".into() });
    }
}

//! Compiles the routes that apps declare for the gateway.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use synod_registry::AddressKey;
use synod_routing::{
    ClusterIndex, HostPattern, HttpRoute, ListenerConfig, RouteTable, RouteTarget, RouteTimeout,
    TcpRoute, UpstreamCluster, UpstreamProtocol,
};
use synod_spec::{
    App, Policies, ROUTE_TIMEOUT, Resilience, Route, RouteAction, RouteConditions, Service,
    TemplateSegment,
};

use super::{ConfigCompiler, RejectedObject};
use crate::credentials::NOT_A_GATEWAY;

impl ConfigCompiler<'_> {
    pub(super) fn add_routes(&mut self, app: &App) {
        let referenced = referenced_routes(app);
        for spec in app.routes.values().filter(|spec| spec.attached_to.is_none()) {
            let object = format!("route {}/{}", app.name, spec.name);
            let route = self.compile_route(&app.name, spec);
            if let Some(reason) = route.unavailable.clone() {
                self.rejected.push(RejectedObject { object: object.clone(), reason });
                if spec.is_tcp() || !route.is_protected() {
                    continue;
                }
            }
            // A stable address takes a port, and only references reveal it. It outlives its last
            // reference, because old instances may still use it.
            let key = AddressKey::route(&app.name, &spec.name);
            let addresses = &self.mirror.addresses;
            let recorded = addresses.own_address(&key).or_else(|| addresses.shared_address(&key));
            let has_address = recorded.is_some() || referenced.contains(&*spec.name);
            if let RouteAction::Tcp { port } = spec.action {
                self.add_tcp_route(route, port, key, object);
            } else if self.role.must_delegate(spec) {
                if has_address {
                    self.add_delegating_listener(&route, key);
                }
                self.add_gateway_route(
                    HttpRoute { unavailable: Some(NOT_A_GATEWAY.into()), ..route },
                    object,
                );
            } else {
                if has_address {
                    let table = RouteTable::for_any_host(route.clone());
                    self.add_listener(key, ListenerConfig::Http(table));
                }
                self.add_gateway_route(route, object);
            }
        }
    }

    /// Passes the connections of a route's stable address to the same address on a gateway node.
    fn add_delegating_listener(&mut self, route: &HttpRoute, key: AddressKey) {
        let cluster = ClusterIndex(self.clusters.len());
        self.clusters.push(UpstreamCluster {
            service: format!("{}/", route.app),
            port: route.name.clone(),
            resilience: Resilience::default(),
            protocol: UpstreamProtocol::Tcp,
            endpoints: self.mirror.gateway_endpoints(&key),
            draining: Vec::new(),
            unready_reasons: Vec::new(),
            is_being_replaced: false,
            split: None,
        });
        self.add_listener(key, ListenerConfig::Tcp(cluster));
    }

    /// Resolves a route's services. The route is unavailable if one of them is unusable.
    pub(super) fn compile_route(&self, app: &str, spec: &Route) -> HttpRoute {
        let mut unavailable = None;
        let mut resolve = |service: &str, port: &str| {
            let cluster = self.cluster(app, service, port, spec);
            cluster.map_err(|reason| unavailable = unavailable.take().or(Some(reason))).ok()
        };
        let targets = spec.to.iter().filter_map(|to| {
            Some(RouteTarget { cluster: resolve(&to.service, &to.port)?, weight: to.weight })
        });
        let targets: Vec<_> = targets.collect();
        let calls = spec.calls().into_iter();
        let calls = calls.filter_map(|to| Some((to.clone(), resolve(&to.service, &to.port)?)));
        let calls = calls.collect();
        let needs_target = spec.action == RouteAction::Forward || spec.is_tcp();
        if needs_target && targets.iter().all(|target| target.weight == 0) {
            unavailable.get_or_insert_with(|| "no target has a weight above 0".into());
        }
        HttpRoute {
            app: app.to_owned(),
            name: spec.name.clone(),
            host: HostPattern::parse(&spec.host),
            path: spec.path.clone(),
            targets,
            timeout: timeout(spec.timeout),
            spec: Arc::new(self.role.with_rate_shares(spec)),
            calls,
            unavailable,
            ..HttpRoute::default()
        }
    }

    pub(super) fn cluster(
        &self,
        app: &str,
        service: &str,
        port: &str,
        route: &Route,
    ) -> Result<ClusterIndex, String> {
        let Some(&cluster) = self.cluster_ids.get(&(app, service, port)) else {
            return Err(format!("service {service} has no port {port}"));
        };
        if self.clusters[cluster.0].protocol == UpstreamProtocol::Tcp && !route.is_tcp() {
            return Err(format!("port {port} of {service} does not speak HTTP"));
        }
        Ok(cluster)
    }

    /// Adds the listeners for a TCP route's stable address and for its public port.
    fn add_tcp_route(&mut self, route: HttpRoute, port: u16, key: AddressKey, object: String) {
        let Some(cluster) = route.pick(0) else { return };
        let route = TcpRoute { app: route.app, spec: route.spec, public_port: None };
        self.tcp_routes.insert(key.to_string(), route.clone());
        self.add_listener(key, ListenerConfig::Tcp(cluster));
        if !self.role.is_gateway {
            return;
        }
        let name = format!("tcp:{port}");
        if let Some(TcpRoute { app, spec, .. }) = self.tcp_routes.get(&name) {
            let reason = format!("route {app}/{} already publishes port {port}", spec.name);
            self.rejected.push(RejectedObject { object, reason });
            return;
        }
        self.listeners.insert(name.clone(), ListenerConfig::Tcp(cluster));
        self.tcp_routes.insert(name, TcpRoute { public_port: Some(port), ..route });
    }

    /// Adds a route to the gateway's listener, unless another matches the same requests.
    pub(super) fn add_gateway_route(&mut self, route: HttpRoute, object: String) {
        let key = MatchKey::new(&route);
        let Some((owner, position)) = self.owners.get(&key) else {
            self.owners.insert(key, (object, self.routes.len()));
            self.routes.push(route);
            return;
        };
        let reason = format!("{owner} already matches {}{}", route.host, route.path);
        // The requests of a protected route must not go to a laxer one.
        let strictness = |route: &HttpRoute| {
            let Policies { auth, allow, deny, .. } = &route.spec.policies;
            (auth.is_some(), !allow.is_empty(), !deny.is_empty(), route.is_protected())
        };
        if strictness(&route) > strictness(&self.routes[*position]) {
            self.routes[*position] = HttpRoute { unavailable: Some(reason.clone()), ..route };
        }
        self.rejected.push(RejectedObject { object, reason });
    }
}

/// Equal for routes that match the same requests.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct MatchKey {
    host: String,
    segments: Vec<Option<String>>,
    exact: bool,
    methods: BTreeSet<String>,
    headers: BTreeMap<String, String>,
    query: BTreeMap<String, String>,
}

impl MatchKey {
    fn new(route: &HttpRoute) -> Self {
        let RouteConditions { exact, methods, headers, query } = route.spec.conditions.clone();
        let segments = route.segments().map(|segment| segment.map(str::to_owned)).collect();
        let methods = methods.into_iter().collect();
        Self { host: route.host.to_string(), segments, exact, methods, headers, query }
    }
}

/// Returns the routes that services name in `${route.NAME.url}` and its like.
fn referenced_routes(app: &App) -> BTreeSet<&str> {
    let segments = app.services.values().flat_map(Service::segments);
    let names = segments.filter_map(|segment| match segment {
        TemplateSegment::Route { route, .. } => Some(route.as_str()),
        _ => None,
    });
    names.collect()
}

/// Converts a manifest's timeout. The default value limits idle time, and any other limits the
/// whole request.
fn timeout(duration: Duration) -> Option<RouteTimeout> {
    match duration {
        Duration::ZERO => None,
        ROUTE_TIMEOUT => Some(RouteTimeout::Idle(duration)),
        _ => Some(RouteTimeout::Total(duration)),
    }
}

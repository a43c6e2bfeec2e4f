//! Compiles the store's objects into a routing configuration.

mod attached;
mod gateway_role;
mod internal_hosts;
mod routes;

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;

use synod_placement::{Desired, Exit, ExitCause, Instance, InstanceStatus, JobState, Phase};
use synod_registry::{AddressKey, InstanceHealth, Registration};
use synod_routing::{
    ClusterIndex, HostPattern, HttpRoute, LOOPBACK_LISTENER, ListenerConfig, PUBLIC_LISTENER,
    RouteTable, RouteTarget, RouteTimeout, RoutingConfig, TcpRoute, UnreadyInstance,
    UpstreamCluster, UpstreamProtocol,
};
use synod_spec::{App, Port, Protocol as PortProtocol, ROUTE_TIMEOUT, Service};

use self::attached::AttachedRoutes;
pub(super) use self::gateway_role::GatewayRole;
use self::routes::MatchKey;
use super::RejectedObject;
use super::mirror::StoreMirror;
use super::published_ports::PublishedPort;
use crate::public_listener::published_name;

/// A routing configuration, and the objects that were left out of it.
pub(super) struct CompiledConfig {
    pub(super) config: RoutingConfig,
    /// The keys that need a stable listener. Each listener is named after its key.
    pub(super) addresses: BTreeSet<AddressKey>,
    /// By listener name.
    pub(super) published: BTreeMap<String, PublishedPort>,
    pub(super) rejected: Vec<RejectedObject>,
}

/// Compiles the mirrored objects. Invalid objects are skipped and listed in the result.
pub(super) fn compile(mirror: &StoreMirror) -> CompiledConfig {
    compile_as(mirror, GatewayRole::of(mirror))
}

pub(super) fn compile_as(mirror: &StoreMirror, role: GatewayRole) -> CompiledConfig {
    let mut compiler = ConfigCompiler::new(mirror, role);
    // These come first, so that they win ties.
    compiler.routes.extend(mirror.unreadable_routes.values().flatten().cloned());
    for record in mirror.apps().values() {
        compiler.add_clusters(&record.app);
        compiler.add_services(&record.app);
        compiler.add_routes(&record.app);
    }
    compiler.finish()
}

struct ConfigCompiler<'a> {
    mirror: &'a StoreMirror,
    role: GatewayRole,
    clusters: Vec<UpstreamCluster>,
    /// By app, service and port.
    cluster_ids: BTreeMap<(&'a str, &'a str, &'a str), ClusterIndex>,
    listeners: BTreeMap<String, ListenerConfig>,
    addresses: BTreeSet<AddressKey>,
    /// The routes of the loopback listener.
    routes: Vec<HttpRoute>,
    /// The object that has claimed each match, and its position in `routes`.
    owners: BTreeMap<MatchKey, (String, usize)>,
    tcp_routes: BTreeMap<String, TcpRoute>,
    published: BTreeMap<String, PublishedPort>,
    rejected: Vec<RejectedObject>,
}

impl<'a> ConfigCompiler<'a> {
    fn new(mirror: &'a StoreMirror, role: GatewayRole) -> Self {
        Self {
            mirror,
            role,
            clusters: Vec::new(),
            cluster_ids: BTreeMap::new(),
            listeners: BTreeMap::new(),
            addresses: BTreeSet::new(),
            routes: Vec::new(),
            tcp_routes: BTreeMap::new(),
            published: BTreeMap::new(),
            owners: BTreeMap::new(),
            rejected: mirror.unreadable().collect(),
        }
    }

    fn add_clusters(&mut self, app: &'a App) {
        for service in app.services.values() {
            let built = service.ports.iter().map(|it| build_cluster(self.mirror, app, service, it));
            let clusters =
                self.mirror.upstreams.get_or_build(&app.name, &service.name, || built.collect());
            for (port, cluster) in service.ports.iter().zip(clusters) {
                let id = ClusterIndex(self.clusters.len());
                self.clusters.push(cluster);
                self.cluster_ids.insert((&app.name, &service.name, &port.name), id);
            }
        }
    }

    /// Adds the services' own addresses.
    fn add_services(&mut self, app: &App) {
        let attached = self.compile_attached(app);
        for service in app.services.values() {
            for port in &service.ports {
                let listener = self.port_listener(app, service, port, &attached);
                self.publish(app, service, port, &listener);
                self.add_listener(
                    AddressKey::service(&app.name, &service.name, &port.name),
                    listener,
                );
            }
            self.alias_removed_ports(app, service, &attached);
            self.add_service_host(app, service, &attached);
        }
    }

    /// Adds `<service>.<app>.localhost` to the loopback listener.
    fn add_service_host(&mut self, app: &App, service: &Service, attached: &AttachedRoutes<'_>) {
        let Some(port) = web_port(service) else { return };
        let name = format!("{}.{}.localhost", service.name, app.name);
        let host = HostPattern::parse(&name);
        let routes = attached.of(&service.name, port);
        // Attached routes must not take requests from a route that declares this host.
        if !routes.is_empty() && app.routes.values().all(|route| route.host != name) {
            self.routes.extend(routes.into_iter().map(|it| HttpRoute { host: host.clone(), ..it }));
        }
        let id = self.cluster_ids[&(&*app.name, &*service.name, port)];
        let route = HttpRoute { host, ..catch_all_route(app, id) };
        self.add_gateway_route(route, format!("service {}/{}", app.name, service.name));
    }

    /// Points the address of a removed port at the service's first port, for clients that received
    /// it as `<NAME>_URL`. For any other removed port, the replacement is known only if a single
    /// port remains.
    fn alias_removed_ports(&mut self, app: &App, service: &Service, attached: &AttachedRoutes<'_>) {
        let Some(first) = service.ports.first() else { return };
        let is_only = service.ports.len() == 1;
        let known = self.mirror.addresses.service_ports(&app.name, &service.name);
        for (old_name, address) in known {
            let is_removed = service.ports.iter().all(|port| port.name != old_name);
            if is_removed && (is_only || address.was_first) {
                let listener = self.port_listener(app, service, first, attached);
                self.add_listener(
                    AddressKey::service(&app.name, &service.name, old_name),
                    listener,
                );
            }
        }
    }

    /// Returns the listener for a port's own addresses. The catch-all comes last, and so loses ties.
    fn port_listener(
        &self,
        app: &App,
        service: &Service,
        port: &Port,
        attached: &AttachedRoutes<'_>,
    ) -> ListenerConfig {
        let id = self.cluster_ids[&(&*app.name, &*service.name, &*port.name)];
        match port.protocol {
            PortProtocol::Tcp => ListenerConfig::Tcp(id),
            PortProtocol::Grpc | PortProtocol::Http => {
                let routes = attached.of(&service.name, &port.name).into_iter();
                ListenerConfig::Http(RouteTable::new(routes.chain([catch_all_route(app, id)])))
            }
        }
    }

    fn publish(&mut self, app: &App, service: &Service, port: &Port, listener: &ListenerConfig) {
        // On Kubernetes, only a Service can publish a port.
        if self.mirror.is_kubernetes {
            return;
        }
        for &address in &port.publish {
            let name = published_name(&app.name, address);
            let service = format!("{}/{}", app.name, service.name);
            self.listeners.insert(name.clone(), listener.clone());
            self.published.insert(name, PublishedPort { address, service });
        }
    }

    fn add_listener(&mut self, key: AddressKey, listener: ListenerConfig) {
        self.listeners.insert(key.to_string(), listener);
        self.addresses.insert(key);
    }

    fn finish(mut self) -> CompiledConfig {
        let internal_hosts = self.mirror.is_kubernetes.then(|| self.internal_hosts());
        let public = self
            .routes
            .iter()
            .filter(|route| self.role.is_gateway && !route.host.is_localhost())
            .cloned();
        let public = ListenerConfig::Http(RouteTable::new(public));
        self.listeners.insert(PUBLIC_LISTENER.to_owned(), public);
        self.listeners.insert(
            LOOPBACK_LISTENER.to_owned(),
            ListenerConfig::Http(RouteTable::new(self.routes)),
        );
        let revision = self.mirror.revision().get();
        let mut config = RoutingConfig::new(revision, self.listeners, self.clusters)
            .expect("targets come from the clusters compiled with them")
            .with_tcp_routes(self.tcp_routes);
        if let Some(hosts) = internal_hosts {
            config = config.with_internal_hosts(hosts);
        }
        CompiledConfig {
            config,
            addresses: self.addresses,
            published: self.published,
            rejected: self.rejected,
        }
    }
}

/// Returns a route that sends all requests to `cluster`. Responses have no time limit, because
/// services, sagas and subscriptions have their own timeouts.
fn catch_all_route(app: &App, cluster: ClusterIndex) -> HttpRoute {
    HttpRoute {
        app: app.name.clone(),
        path: "/".to_owned(),
        targets: vec![RouteTarget { cluster, weight: 1 }],
        timeout: Some(RouteTimeout::Upload(ROUTE_TIMEOUT)),
        ..HttpRoute::default()
    }
}

/// Returns the port for browsers: the first HTTP port, or else the first gRPC port.
fn web_port(service: &Service) -> Option<&str> {
    let first = |protocol| service.ports.iter().find(|port| port.protocol == protocol);
    first(PortProtocol::Http).or_else(|| first(PortProtocol::Grpc)).map(|port| &*port.name)
}

fn build_cluster(
    mirror: &StoreMirror,
    app: &App,
    service: &Service,
    port: &Port,
) -> UpstreamCluster {
    let mut endpoints = Vec::new();
    let mut draining = Vec::new();
    let mut serving = BTreeSet::new();
    let mut unreachable = Vec::new();
    for located in mirror.locate(&app.name, service) {
        let registration = &*located.registration;
        let Some(address) = instance_address(registration, service, port) else { continue };
        if !mirror.can_reach(registration) {
            let Registration { instance, node, .. } = registration;
            serving.insert(located.id);
            unreachable.push(format!(
                "{instance} runs on node {node}, which this gateway cannot reach (use that node's gateway)"
            ));
            continue;
        }
        match registration.health {
            InstanceHealth::Draining => draining.push(located.endpoint(address).address),
            InstanceHealth::Failing => {}
            InstanceHealth::Passing => {
                serving.insert(located.id);
                endpoints.push(located.endpoint(address));
            }
        }
    }
    let is_being_replaced = endpoints.is_empty() && is_being_replaced(mirror, app, service);
    let mut unready_reasons = unready_reasons(mirror, app, service, &serving);
    unready_reasons.extend(unreachable);
    if service.external.is_some() {
        match mirror.external_endpoints(&app.name, &service.name) {
            Ok(external) => endpoints.extend(external),
            Err(reason) => unready_reasons = vec![reason.to_owned()],
        }
        endpoints.sort_by_key(|endpoint| endpoint.priority);
    }
    let protocol = match port.protocol {
        PortProtocol::Grpc => UpstreamProtocol::Http2,
        PortProtocol::Http => UpstreamProtocol::Http1,
        PortProtocol::Tcp => UpstreamProtocol::Tcp,
    };
    UpstreamCluster {
        service: format!("{}/{}", app.name, service.name),
        port: port.name.clone(),
        resilience: service.resilience.clone(),
        protocol,
        split: mirror.version_split(&app.name, &service.name, &endpoints),
        endpoints,
        draining,
        unready_reasons,
        is_being_replaced,
    }
}

/// Returns the instance's address for `port`. An instance that started before a rename has the port
/// under its old name.
fn instance_address(instance: &Registration, service: &Service, port: &Port) -> Option<SocketAddr> {
    if instance.ports.contains_key(&port.name) {
        return instance.socket_addr(&port.name);
    }
    let is_new = |declared: &&Port| {
        declared.protocol == port.protocol && !instance.ports.contains_key(&declared.name)
    };
    let is_removed = |name: &str| service.ports.iter().all(|port| port.name != name);
    let mut removed = instance
        .ports
        .iter()
        .filter(|(name, registered)| registered.protocol == port.protocol && is_removed(name));
    // Pair old and new names by position, since added ports usually come last.
    let position =
        service.ports.iter().filter(is_new).position(|declared| declared.name == port.name)?;
    instance.socket_addr(removed.nth(position)?.0)
}

/// Returns whether a service without ready instances is replacing one.
fn is_being_replaced(mirror: &StoreMirror, app: &App, service: &Service) -> bool {
    let Some(job) = mirror.job(&app.name, &service.name) else { return false };
    if job.state != JobState::Run {
        return false;
    }
    let mut statuses = mirror.instances(&app.name, &service.name).filter_map(|instance| {
        let is_rebuilding = Some(instance.directory) == job.directories.next;
        mirror.status(&app.name, &instance.id).filter(|_| !is_rebuilding)
    });
    // An instance on standby is about to serve again.
    if statuses.any(|status| status.standby_address.is_some()) {
        return true;
    }
    let mut newest: BTreeMap<u32, &Instance> = BTreeMap::new();
    let instances = mirror.instances(&app.name, &service.name);
    let is_desired = |instance: &&Instance| {
        job.spec.has_slot(instance.slot) && Some(instance.directory) != job.directories.next
    };
    for instance in instances.filter(is_desired) {
        let entry = newest.entry(instance.slot).or_insert(instance);
        if instance.serial() > entry.serial() {
            *entry = instance;
        }
    }
    if newest.is_empty() {
        return mirror.is_moving(job);
    }
    newest.into_values().any(|instance| {
        let exit = mirror.status(&app.name, &instance.id).and_then(|status| status.exit.as_ref());
        let registrations = mirror.registrations(&app.name, &service.name);
        let unready = UnreadyInstance {
            is_stopping: instance.desired == Desired::Stop,
            has_failed: instance.failures > 0 || exit.is_some_and(|exit| exit.failure),
            // An instance is registered only once it has been ready.
            was_ready: registrations
                .into_iter()
                .any(|registration| registration.instance == instance.id),
        };
        unready.is_being_replaced()
    })
}

/// Returns one line per unready instance that explains its state.
fn unready_reasons(
    mirror: &StoreMirror,
    app: &App,
    service: &Service,
    serving: &BTreeSet<&str>,
) -> Vec<String> {
    let job = mirror.job(&app.name, &service.name);
    match job.map(|job| job.state) {
        Some(JobState::Stop) => return vec!["it is stopped; restart it".into()],
        Some(JobState::Remove) => return vec!["it is being removed".into()],
        Some(JobState::Run) | None => {}
    }
    let instances = mirror.instances(&app.name, &service.name);
    // An instance that is rebuilding a read model is not meant to receive requests.
    let rebuild_directory = job.and_then(|job| job.directories.next);
    let instances = instances.filter(|instance| Some(instance.directory) != rebuild_directory);
    let instances = instances.filter(|instance| !serving.contains(&*instance.id));
    instances
        .map(|instance| unready_reason(instance, mirror.status(&app.name, &instance.id)))
        .collect()
}

fn unready_reason(instance: &Instance, status: Option<&InstanceStatus>) -> String {
    let id = &instance.id;
    match (instance.desired, status) {
        (Desired::Stop, _) => format!("{id} is stopping"),
        (Desired::Hold, _) if instance.wait_reasons.is_empty() => format!("{id} is about to start"),
        (Desired::Hold, _) => match instance.wait_reasons.join(", ") {
            waits if waits.starts_with("restarts") => format!("{id} {waits}"),
            waits => format!("{id} waits: {waits}"),
        },
        (Desired::Run, None) => format!("{id} is about to start"),
        (Desired::Run, Some(status)) => match status.phase {
            Phase::Draining | Phase::Stopping => format!("{id} is stopping"),
            Phase::Exited => format!("{id} {}", describe_exit(status.exit.as_ref())),
            Phase::Running | Phase::Starting => match &status.reason {
                Some(reason) => format!("{id} is not ready: {reason}"),
                None => format!("{id} is starting"),
            },
        },
    }
}

fn describe_exit(exit: Option<&Exit>) -> String {
    match exit.map(|exit| &exit.cause) {
        None => "ended".into(),
        Some(ExitCause::Code(code)) => format!("exited with code {code}"),
        Some(ExitCause::OutOfMemory) => "ran out of memory".into(),
        Some(ExitCause::Probe(reason)) => format!("was killed: {reason}"),
        Some(ExitCause::ShimLost) => "ended with its shim".into(),
        Some(ExitCause::Signal(signal)) => format!("was killed by signal {signal}"),
        Some(ExitCause::StartFailed(reason)) => format!("could not be started: {reason}"),
    }
}

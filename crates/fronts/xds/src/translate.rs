//! Translates a node's routing into the resources for one kind of client.
//!
//! Each host of the gateway's loopback listener becomes a virtual host, and so does the table of
//! each service's stable address. Envoy gets all of them behind one listener. A gRPC client names
//! one as its target.

mod cluster;
mod listener;
mod matcher;
mod retry;
mod route;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use synod_routing::{
    ClusterIndex, HostPattern, HttpRoute, LOOPBACK_LISTENER, ListenerConfig, UpstreamProtocol,
};

pub(crate) use self::cluster::direct_instances;
use crate::proto::{Route, RouteConfiguration, VirtualHost};
use crate::resource::{XdsResource, XdsResources, XdsType};
use crate::routing::NodeRouting;
use crate::{ClosedRoute, XdsClientKind};

/// The name of Envoy's listener, and of the route configuration with all hosts.
const ALL_HOSTS: &str = "synod";

pub(crate) struct Translation {
    kind: XdsClientKind,
    /// By host pattern. `None` for a host that this kind of client cannot call.
    hosts: BTreeMap<String, Option<Vec<Route>>>,
    all_hosts: Option<Arc<XdsResource>>,
    clusters: XdsResources,
    endpoints: XdsResources,
    pub(crate) closed_routes: BTreeSet<ClosedRoute>,
}

struct Translator<'a> {
    routing: &'a NodeRouting,
    output: Translation,
}

impl Translation {
    pub(crate) fn new(routing: &NodeRouting, kind: XdsClientKind) -> Self {
        let output = Self {
            kind,
            hosts: BTreeMap::new(),
            all_hosts: None,
            clusters: XdsResources::new(),
            endpoints: XdsResources::new(),
            closed_routes: BTreeSet::new(),
        };
        let mut translator = Translator { routing, output };
        translator.add_gateway_hosts();
        translator.add_service_hosts();
        let mut output = translator.output;
        if kind == XdsClientKind::Envoy {
            let hosts = output.hosts.iter().filter_map(|(host, it)| Some((&**host, it.as_ref()?)));
            output.all_hosts = Some(route_configuration(ALL_HOSTS, hosts));
        }
        output
    }

    pub(crate) fn get(&self, of_type: XdsType, name: &str) -> Option<Arc<XdsResource>> {
        match (of_type, self.kind) {
            (XdsType::Cds, _) => self.clusters.get(name).cloned(),
            (XdsType::Eds, _) => self.endpoints.get(name).cloned(),
            (XdsType::Lds, XdsClientKind::Envoy) => None,
            (XdsType::Lds, XdsClientKind::Grpc) => self.routes(name).map(|_| listener::api(name)),
            (XdsType::Rds, XdsClientKind::Envoy) if name == ALL_HOSTS => self.all_hosts.clone(),
            (XdsType::Rds, _) => Some(route_configuration(name, [("*", self.routes(name)?)])),
        }
    }

    /// Returns the resources of a wildcard subscription, for an Envoy that listens at `port`.
    pub(crate) fn all(&self, of_type: XdsType, port: Option<u16>) -> XdsResources {
        match (of_type, port) {
            (XdsType::Cds, _) => self.clusters.clone(),
            (XdsType::Lds, Some(port)) => [(ALL_HOSTS.into(), listener::socket(port))].into(),
            _ => XdsResources::new(),
        }
    }

    /// Returns the routes of the most specific pattern that matches `host`.
    fn routes(&self, host: &str) -> Option<&Vec<Route>> {
        let host = host.to_ascii_lowercase();
        patterns(&host).iter().find_map(|pattern| self.hosts.get(pattern))?.as_ref()
    }
}

impl<'a> Translator<'a> {
    fn add_gateway_hosts(&mut self) {
        let mut by_host = BTreeMap::<_, Vec<_>>::new();
        for route in self.table(LOOPBACK_LISTENER) {
            by_host.entry(route.host.to_string()).or_default().push(route);
        }
        for host in by_host.keys() {
            // The gateway continues with less specific hosts, but a client uses only the best.
            let patterns = patterns(host);
            let routes = patterns.iter().filter_map(|pattern| by_host.get(pattern)).flatten();
            self.add_host(host.clone(), &routes.copied().collect::<Vec<_>>());
        }
    }

    /// Adds `PORT.SERVICE.APP`, and `SERVICE.APP` for the first port that the client can call.
    fn add_service_hosts(&mut self) {
        for port in &self.routing.ports {
            let cluster = self.routing.config.cluster(port.cluster);
            let Some((app, service)) = cluster.service.split_once('/') else { continue };
            if self.can_call(port.cluster) {
                let routes = self.table(&port.listener);
                for host in
                    [format!("{}.{service}.{app}", cluster.port), format!("{service}.{app}")]
                {
                    self.add_host(HostPattern::parse(&host).to_string(), &routes);
                }
            }
        }
    }

    /// Adds a host, unless it exists.
    fn add_host(&mut self, host: String, routes: &[&HttpRoute]) {
        if self.output.hosts.contains_key(&host) {
            return;
        }
        let is_callable = self.output.kind == XdsClientKind::Envoy
            || routes.iter().flat_map(|route| &route.targets).any(|to| self.can_call(to.cluster));
        let translated = is_callable.then(|| {
            let translated = routes.iter().flat_map(|route| self.translate_route(route));
            translated.chain([route::not_found()]).collect()
        });
        self.output.hosts.insert(host, translated);
    }

    fn can_call(&self, cluster: ClusterIndex) -> bool {
        match self.routing.config.cluster(cluster).protocol {
            UpstreamProtocol::Http1 => self.output.kind == XdsClientKind::Envoy,
            UpstreamProtocol::Http2 => true,
            UpstreamProtocol::Tcp => false,
        }
    }

    fn table(&self, listener: &str) -> Vec<&'a HttpRoute> {
        match self.routing.config.listener(listener) {
            Some(ListenerConfig::Http(table)) => table.routes().collect(),
            Some(ListenerConfig::Tcp(_)) | None => Vec::new(),
        }
    }
}

/// Returns `host` and the patterns that cover it, the most specific first.
fn patterns(host: &str) -> Vec<String> {
    let suffixes = host.match_indices('.').map(|(at, _)| format!("*{}", &host[at..]));
    let mut all: Vec<_> =
        [host.to_owned()].into_iter().chain(suffixes).chain(["*".into()]).collect();
    all.dedup();
    all
}

fn route_configuration<'a>(
    name: &str,
    hosts: impl IntoIterator<Item = (&'a str, &'a Vec<Route>)>,
) -> Arc<XdsResource> {
    let hosts = hosts.into_iter().map(|(host, routes)| VirtualHost {
        name: host.to_owned(),
        domains: vec![host.to_owned()],
        routes: routes.clone(),
    });
    let configuration = RouteConfiguration {
        name: name.to_owned(),
        virtual_hosts: hosts.collect(),
        max_direct_response_body_size_bytes: Some(u32::MAX),
        ignore_port_in_host_matching: true,
    };
    XdsResource::new(XdsType::Rds, &configuration, Vec::new())
}

#[cfg(test)]
pub(crate) mod tests;

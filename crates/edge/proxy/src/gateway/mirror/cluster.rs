//! Locates instances, routes and containers on the nodes of a cluster.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::sync::Arc;

use synod_nodes::NodeRecord;
use synod_placement::{Desired, Instance};
use synod_registry::{AddressKey, InstanceHealth, RegisteredPort, Registration};
use synod_routing::{
    EndpointAddress, EndpointPriority, TunnelAddress, TunnelTarget, UpstreamEndpoint,
};
use synod_spec::{Kind, Service};

use super::StoreMirror;
use crate::node_tunnel::{AppContainers, TunnelTable};

/// The name of a daemon's node before `synod cluster init`.
const UNNAMED_NODE: &str = "local";

pub(in crate::gateway) struct LocatedInstance<'a> {
    pub(in crate::gateway) id: &'a str,
    pub(in crate::gateway) registration: Cow<'a, Registration>,
    location: Location<'a>,
    priority: EndpointPriority,
}

#[derive(Clone, Copy)]
enum Location<'a> {
    Local,
    Node(&'a NodeRecord),
    Pod,
}

impl LocatedInstance<'_> {
    /// Returns the endpoint of the port that has `address` on the instance's node.
    pub(in crate::gateway) fn endpoint(&self, address: SocketAddr) -> UpstreamEndpoint {
        let Registration { app, service, .. } = &*self.registration;
        let address = match self.location {
            Location::Local => address.into(),
            Location::Pod => EndpointAddress::Pod(address),
            Location::Node(node) => {
                let (service, instance) = (format!("{app}/{service}"), self.id.to_owned());
                tunnel_to(node, TunnelTarget::Instance { service, instance, port: address.port() })
            }
        };
        UpstreamEndpoint { instance: self.id.to_owned(), address, priority: self.priority }
    }
}

impl StoreMirror {
    pub(in crate::gateway) fn is_cluster(&self) -> bool {
        !self.node_records().is_empty()
    }

    pub(in crate::gateway) fn node_records(&self) -> &BTreeMap<String, NodeRecord> {
        &self.node_records
    }

    /// Returns `None` outside a cluster, and after this node's removal.
    pub(in crate::gateway) fn own_record(&self) -> Option<&NodeRecord> {
        // A data plane from before `synod cluster init` serves until its last connection closes.
        let renamed = self.node_records.values().filter(|_| self.node == UNNAMED_NODE);
        self.node_records.get(&self.node).or_else(|| renamed.min_by_key(|node| node.joined_ms))
    }

    pub(in crate::gateway) fn is_live(&self, node: &str) -> bool {
        self.nodes.contains_key(node)
    }

    /// Returns the instances that are registered, or were until their node's lease expired. In a
    /// cluster the assignment names the node, because a worker can write anything in a registration.
    pub(in crate::gateway) fn locate<'a>(
        &'a self,
        app: &'a str,
        service: &'a Service,
    ) -> Vec<LocatedInstance<'a>> {
        let registered = self.registrations(app, &service.name).map(|it| (&*it.instance, it));
        if self.is_kubernetes || !self.is_cluster() {
            let location = if self.is_kubernetes { Location::Pod } else { Location::Local };
            let priority = EndpointPriority::SameZone;
            let direct = |(id, it)| LocatedInstance {
                id,
                registration: Cow::Borrowed(it),
                location,
                priority,
            };
            return registered.map(direct).collect();
        }
        let (registered, own) = (registered.collect::<BTreeMap<_, _>>(), self.own_record());
        let located = self.instances(app, &service.name).filter_map(|instance| {
            let (own, node) = (own?, self.node_of(instance)?);
            let (registration, is_live) = match registered.get(&*instance.id) {
                Some(registration) => (Cow::Borrowed(*registration), true),
                // The agent has deregistered it, and its status may lag.
                None if instance.desired == Desired::Stop && self.is_live(&node.name) => {
                    return None;
                }
                None => (Cow::Owned(self.expired_registration(instance, service)?), false),
            };
            let priority = priority(own, node, is_live);
            let location = if node.id == own.id { Location::Local } else { Location::Node(node) };
            Some(LocatedInstance { id: &instance.id, registration, location, priority })
        });
        let mut located: Vec<_> = located.collect();
        located.sort_by_key(|instance| instance.priority);
        located
    }

    pub(super) fn node_of(&self, instance: &Instance) -> Option<&NodeRecord> {
        self.node_records.get(instance.node.as_ref()?)
    }

    /// Derives a registration from the instance's last status, which has no lease.
    fn expired_registration(&self, instance: &Instance, service: &Service) -> Option<Registration> {
        let status = self.status(&instance.app, &instance.id);
        let status = status.filter(|status| status.ready && service.kind != Kind::Task)?;
        let ports = service.ports.iter().filter_map(|port| {
            let number = *status.ports.get(&port.name)?;
            Some((port.name.clone(), RegisteredPort { number, protocol: port.protocol }))
        });
        let loopback = (!status.has_private_ports).then_some(Ipv4Addr::LOCALHOST.into());
        Some(Registration {
            app: instance.app.clone(),
            service: instance.service.clone(),
            instance: instance.id.clone(),
            node: instance.node.clone()?,
            version: instance.version.clone(),
            address: status.address.or(loopback)?,
            ports: ports.collect(),
            health: InstanceHealth::Passing,
            since_ms: status.ready_ms.unwrap_or_default(),
        })
    }

    /// Returns the stable listeners of `route` on the other gateway nodes.
    pub(in crate::gateway) fn gateway_endpoints(
        &self,
        route: &AddressKey,
    ) -> Vec<UpstreamEndpoint> {
        let Some(own) = self.own_record() else { return Vec::new() };
        let gateways = self.node_records.values().filter(|it| it.is_gateway() && it.id != own.id);
        let endpoints = gateways.map(|node| UpstreamEndpoint {
            instance: format!("gateway {}", node.name),
            address: tunnel_to(node, TunnelTarget::Route { listener: route.to_string() }),
            priority: priority(own, node, self.is_live(&node.name)),
        });
        let mut endpoints: Vec<_> = endpoints.collect();
        endpoints.sort_by_key(|endpoint| endpoint.priority);
        endpoints
    }

    pub(in crate::gateway) fn tunnel_table(&self) -> TunnelTable {
        let Some(own) = self.own_record() else { return TunnelTable::default() };
        let with_containers = self.apps.iter().filter(|(_, record)| {
            record.app.services.values().any(synod_spec::Service::has_private_network)
        });
        TunnelTable {
            own_id: own.id.clone(),
            nodes: self.node_records.values().filter(|node| node.id != own.id).cloned().collect(),
            containers: with_containers
                .map(|(app, _)| (app.clone(), self.containers(app, own)))
                .collect(),
        }
    }

    fn containers(&self, app: &str, own: &NodeRecord) -> AppContainers {
        let mut containers = AppContainers::default();
        let from_first = self.instances.range((app.to_owned(), String::new())..);
        for (key, instance) in from_first.take_while(|(key, _)| key.0 == app) {
            let Some(node) = self.node_of(instance) else { continue };
            containers.callers.insert(node.id.clone());
            if let Some(status) = self.statuses.get(key)
                && status.has_private_ports
                && status.exit.is_none()
                && let Some(IpAddr::V4(address)) = status.address
            {
                let priority = priority(own, node, self.is_live(&node.name));
                containers.locations.insert(address, (node.id.clone(), priority));
            }
        }
        containers
    }
}

pub(super) fn priority(own: &NodeRecord, node: &NodeRecord, is_live: bool) -> EndpointPriority {
    match (is_live, own.zone() == node.zone()) {
        (false, _) => EndpointPriority::Expired,
        (true, false) => EndpointPriority::OtherZone,
        (true, true) => EndpointPriority::SameZone,
    }
}

pub(super) fn tunnel_to(node: &NodeRecord, target: TunnelTarget) -> EndpointAddress {
    EndpointAddress::Tunnel(Arc::new(TunnelAddress { node_id: node.id.clone(), target }))
}

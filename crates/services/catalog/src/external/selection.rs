//! Decides which instances of an external service take requests, and at which addresses.

use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};

use synod_jobs::{ExternalEndpoint, ExternalEndpoints};
use synod_spec::ExternalSource;

use super::resolver::{HostResolver, Resolution};
use crate::caller::{is_container, is_loopback};
use crate::{CatalogInstance, CatalogService, CatalogView, CheckStatus, SERF_HEALTH};

/// Bounds the size of a record. A service that Synod runs has the same limit.
const ENDPOINTS_MAX: usize = 1000;

pub(super) fn selects(source: &ExternalSource, service: &CatalogService) -> bool {
    service.name.eq_ignore_ascii_case(&source.consul)
        && source.tag.as_ref().is_none_or(|tag| service.has_tag(tag))
}

pub(super) fn selected<'a>(
    view: &'a CatalogView,
    source: &'a ExternalSource,
) -> impl Iterator<Item = CatalogInstance<'a>> {
    view.instances(&source.consul).filter(|instance| selects(source, instance.service))
}

pub(super) struct EndpointSelector<'a> {
    pub(super) view: &'a CatalogView,
    /// The names of the cluster's nodes. Empty outside a cluster.
    pub(super) nodes: &'a BTreeSet<String>,
    pub(super) resolver: &'a HostResolver,
}

impl EndpointSelector<'_> {
    /// Returns `None` during the first lookup of a host name, so that a server that has just started
    /// does not remove the endpoint.
    pub(super) fn select(&self, source: &ExternalSource) -> Option<ExternalEndpoints> {
        let (mut endpoints, mut problems) = (BTreeSet::new(), BTreeSet::new());
        for instance in selected(self.view, source) {
            let failing = instance.checks().find(|check| check.status == CheckStatus::Critical);
            let located = match (failing, self.resolver.get(instance.host())) {
                (Some(check), _) => Err(format!("fails check {:?}", check.id)),
                (None, Resolution::Pending) => return None,
                (None, Resolution::Failed) => {
                    Err(format!("has the host {:?}, which does not resolve", instance.host()))
                }
                (None, Resolution::Found(ip)) => self.locate(instance, ip.to_canonical()),
            };
            match located {
                Ok(endpoint) => endpoints.insert(endpoint),
                Err(reason) => problems.insert(format!("{:?} {reason}", instance.service.id)),
            };
        }
        let problem = endpoints.is_empty().then(|| match problems.first() {
            Some(first) => format!("{source} has no healthy instance: {first:.500}"),
            None => format!("{source} has no registered instance"),
        });
        let endpoints = endpoints.into_iter().take(ENDPOINTS_MAX).collect();
        Some(ExternalEndpoints { source: source.clone(), endpoints, problem })
    }

    fn locate(
        &self,
        instance: CatalogInstance<'_>,
        ip: IpAddr,
    ) -> Result<ExternalEndpoint, String> {
        let node = &instance.node.name;
        // The stable address of another app's service follows its updates without a delay.
        let stable = instance.service.managed.as_ref().and_then(|it| it.stable_addresses.get(node));
        if let Some(&address) = stable {
            return Ok(ExternalEndpoint { address, node: Some(node.clone()) });
        }
        let ip = if ip.is_unspecified() { Ipv4Addr::LOCALHOST.into() } else { ip };
        let address = SocketAddr::new(ip, instance.service.port);
        if address.port() == 0 {
            return Err("has no port".to_owned());
        }
        if is_reserved(ip) {
            return Err(format!("has the reserved address {ip}"));
        }
        let is_cluster = !self.nodes.is_empty();
        if !ip.is_loopback() || !is_cluster && is_loopback(&instance.node.address) {
            return Ok(ExternalEndpoint { address, node: None });
        }
        if self.nodes.contains(node) || !is_cluster && self.view.check(node, SERF_HEALTH).is_some()
        {
            return Ok(ExternalEndpoint { address, node: Some(node.clone()) });
        }
        Err(format!("listens on the loopback address of {node:?}, which is not a Synod node"))
    }
}

/// Returns whether gateways must not connect to `ip`. Cloud metadata services are link-local, and
/// containers are private to their app.
fn is_reserved(ip: IpAddr) -> bool {
    ip.is_multicast()
        || match ip {
            IpAddr::V4(ip) => {
                ip.is_link_local() || ip.is_broadcast() || is_container(&ip.to_string())
            }
            IpAddr::V6(ip) => ip.is_unicast_link_local(),
        }
}

//! Locates the instances of external services.

use synod_jobs::{ExternalEndpoint, ExternalEndpoints};
use synod_placement::{Job, JobState};
use synod_routing::{EndpointAddress, EndpointPriority, TunnelTarget, UpstreamEndpoint};

use super::cluster::tunnel_to;
use super::{StoreMirror, pair};

impl StoreMirror {
    pub(super) fn track_external(&mut self, app: &str, service: &str) {
        match self.job(app, service) {
            Some(job) if job.spec.external.is_none() => {}
            Some(_) => _ = self.once_external.insert(pair(app, service)),
            None => _ = self.once_external.remove(&pair(app, service)),
        }
    }

    /// Returns whether a service without instances has just stopped or started being external. Its
    /// first instance or its endpoints then follow in a later transaction.
    pub(in crate::gateway) fn is_moving(&self, job: &Job) -> bool {
        let key = pair(&job.app, &job.spec.name);
        match job.spec.external {
            Some(_) => !self.external.contains_key(&key),
            None => job.spec.has_slot(0) && self.once_external.contains(&key),
        }
    }

    /// Returns at least one endpoint of an external service, or the reason why there is none.
    pub(in crate::gateway) fn external_endpoints(
        &self,
        app: &str,
        service: &str,
    ) -> Result<Vec<UpstreamEndpoint>, &str> {
        let job = self.job(app, service);
        if job.is_some_and(|job| job.state == JobState::Stop) {
            return Err("it is stopped; restart it");
        }
        // A renamed service uses the record of its old name until it has its own.
        let source = job.and_then(|job| job.spec.external.as_ref());
        let same_source = || self.external.values().find(|it| Some(&it.source) == source);
        let record = self.external.get(&pair(app, service)).or_else(same_source);
        let record = record.ok_or(ExternalEndpoints::PENDING)?;
        let located =
            record.endpoints.iter().filter_map(|it| self.locate_external(app, service, it));
        let endpoints: Vec<_> = located.collect();
        if endpoints.is_empty() {
            let unreachable =
                "it is registered at another node's loopback address, or at its own stable address";
            return Err(record.problem.as_deref().unwrap_or(unreachable));
        }
        Ok(endpoints)
    }

    fn locate_external(
        &self,
        app: &str,
        service: &str,
        endpoint: &ExternalEndpoint,
    ) -> Option<UpstreamEndpoint> {
        let ExternalEndpoint { address, node } = endpoint;
        let instance =
            node.as_ref().map_or_else(|| address.to_string(), |node| format!("{address}@{node}"));
        let own_node = self.own_record().map_or(&self.node, |own| &own.name);
        let mut priority = EndpointPriority::SameZone;
        let address = match node {
            Some(node) if node != own_node => {
                if !self.is_live(node) {
                    priority = EndpointPriority::Expired;
                }
                let (service, instance) = (format!("{app}/{service}"), instance.clone());
                let target = TunnelTarget::Instance { service, instance, port: address.port() };
                tunnel_to(self.node_records.get(node)?, target)
            }
            // The service's own stable address would forward each request to itself.
            _ if self
                .addresses
                .service_ports(app, service)
                .any(|(_, it)| it.socket_addr() == *address) =>
            {
                return None;
            }
            _ if address.ip().is_loopback() => EndpointAddress::Direct(*address),
            // Like a Pod, another machine may drop packets before its check fails.
            _ => EndpointAddress::Pod(*address),
        };
        Some(UpstreamEndpoint { instance, address, priority })
    }
}

//! Collects the rules and the instances of meshed apps.

use std::net::IpAddr;

use synod_jobs::AppRecord;
use synod_mesh::{AppPolicy, MeshIdentity};
use synod_routing::{EndpointPriority, UpstreamProtocol};
use synod_spec::{App, Protocol};

use super::StoreMirror;
use super::cluster::priority;
use crate::mesh::{MeshInstance, MeshTable, MeshedApp};

impl StoreMirror {
    pub(in crate::gateway) fn mesh_table(&self) -> MeshTable {
        let mut table = MeshTable::new(self.own_record().map_or(&self.node, |own| &own.name));
        for (name, record) in &self.apps {
            // On Kubernetes, the cluster's own mesh enforces the rules.
            match self.policy(record).filter(|_| !self.is_kubernetes) {
                Some(policy) => {
                    table.apps.insert(name.clone(), self.meshed(&record.app, policy));
                }
                None => _ = table.unmeshed_apps.insert(name.clone()),
            }
        }
        if !table.apps.is_empty() {
            let hosts = self.node_records.values().map(|it| it.address.host.to_ascii_lowercase());
            table.node_hosts.extend(hosts);
        }
        table
    }

    /// A service keeps its retired rules until the instances that need them are gone.
    fn policy(&self, record: &AppRecord) -> Option<AppPolicy> {
        let (app, mut policy) = (&record.app, AppPolicy::new(&record.app)?);
        for retired in &record.retired_rules {
            let caller = &retired.rule.caller;
            let current = self.job(&app.name, caller).filter(|_| app.services.contains_key(caller));
            let is_needed = retired.version.as_ref().is_none_or(|version| {
                // A rollout may start instances of its stable version at any time.
                let stable = current.and_then(|job| job.stable.as_ref());
                current.is_none_or(|job| job.version != *version)
                    && (stable.is_some_and(|job| job.version == *version)
                        || self.instances(&app.name, caller).any(|it| it.version == *version))
            });
            if is_needed {
                policy.add(retired);
            }
        }
        Some(policy)
    }

    fn meshed(&self, app: &App, policy: AppPolicy) -> MeshedApp {
        let external = app.services.values().filter(|service| service.external.is_some());
        let external = external.map(|service| service.name.clone()).collect();
        let mut meshed =
            MeshedApp { policy, instances: [].into(), placements: [].into(), external };
        let own = self.own_record();
        let from_first = self.instances.range((app.name.clone(), String::new())..);
        for (key, instance) in from_first.take_while(|(key, _)| key.0 == app.name) {
            let (remote_node, priority) = match own.zip(self.node_of(instance)) {
                Some((own, node)) => {
                    meshed.placements.insert((instance.service.clone(), node.id.clone()));
                    let priority = priority(own, node, self.is_live(&node.name));
                    ((node.id != own.id).then(|| node.id.clone()), priority)
                }
                None if instance.node.as_ref() == Some(&self.node) => {
                    (None, EndpointPriority::SameZone)
                }
                None => continue,
            };
            if let Some(status) = self.statuses.get(key)
                && status.has_private_ports
                && status.exit.is_none()
                && let Some(IpAddr::V4(address)) = status.address
            {
                let declared = app.services.get(&instance.service).into_iter();
                let ports = declared.flat_map(|service| &service.ports).filter_map(|port| {
                    let protocol = match port.protocol {
                        Protocol::Grpc => UpstreamProtocol::Http2,
                        Protocol::Http => UpstreamProtocol::Http1,
                        Protocol::Tcp => UpstreamProtocol::Tcp,
                    };
                    let number = status.ports.get(&port.name).copied().or(port.number)?;
                    Some((number, (port.name.clone(), protocol)))
                });
                let (identity, ports) =
                    (MeshIdentity::service(&app.name, &instance.service), ports.collect());
                meshed
                    .instances
                    .insert(address, MeshInstance { identity, remote_node, priority, ports });
            }
        }
        meshed
    }
}

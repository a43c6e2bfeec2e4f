//! Follows the instances of all nodes, so that container names and addresses span the cluster.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr};

use synod_controller::{RangeUpdate, VersionedRecord};
use synod_jobs::keys::{self, ObjectKey};
use synod_netns::{INSTANCE_ADDRESSES, InstanceEntry, NetworkTable};
use synod_nodes::NodeRecord;
use synod_placement::{Instance, InstanceStatus};
use synod_spec::App;
use synod_store::{EventKind, KeyRange};

use super::app_network::InstanceState;
use crate::container::hostname;

pub(super) struct ClusterNetwork {
    own_node: String,
    nodes: BTreeSet<String>,
    /// By app and service.
    services: BTreeMap<(String, String), ReportedService>,
}

#[derive(Default)]
struct ReportedService {
    /// By serial and id. The entries have no host name.
    instances: BTreeMap<(u64, String), InstanceEntry>,
    is_updating: bool,
}

impl ClusterNetwork {
    pub(super) fn new(own_node: &str) -> Self {
        Self { own_node: own_node.to_owned(), nodes: BTreeSet::new(), services: BTreeMap::new() }
    }

    pub(super) fn ranges() -> [KeyRange; 2] {
        [NodeRecord::PREFIX, keys::STATUS].map(KeyRange::prefix)
    }

    pub(super) fn apply(&mut self, update: &RangeUpdate) {
        if update.is_snapshot() {
            *self = Self::new(&self.own_node);
        }
        for (kind, kv) in update.changes() {
            let is_put = kind == EventKind::Put;
            if let Some(ObjectKey::Status { app, id }) = ObjectKey::parse(&kv.key) {
                let status = is_put.then(|| keys::decode::<InstanceStatus>(kv).ok()).flatten();
                let state = status.as_ref().map_or(InstanceState::Exited, InstanceState::from);
                self.set(app, id, state, status.and_then(|status| status.address));
            } else if let Some(node) = NodeRecord::parse_key(&kv.key.to_text_lossy()) {
                match is_put {
                    true => self.nodes.insert(node),
                    false => self.nodes.remove(&node),
                };
            }
        }
    }

    fn set(&mut self, app: &str, id: &str, state: InstanceState, address: Option<IpAddr>) {
        let Some((service, slot, serial)) = Instance::parse_id(id) else { return };
        let service = self.services.entry((app.to_owned(), service.to_owned())).or_default();
        let key = (serial, id.to_owned());
        let was_ready = service.instances.remove(&key).is_some_and(|entry| entry.is_ready);
        match state {
            InstanceState::Failed | InstanceState::Ready => service.is_updating = false,
            // An agent writes only the newest of several pending statuses.
            InstanceState::Exited | InstanceState::Retired => service.is_updating |= was_ready,
            InstanceState::Unready => {}
        }
        if !matches!(state, InstanceState::Exited | InstanceState::Failed) {
            let address = match address {
                Some(IpAddr::V4(address)) if INSTANCE_ADDRESSES.contains(&address) => Some(address),
                _ => None,
            };
            let is_ready = state == InstanceState::Ready;
            service
                .instances
                .insert(key, InstanceEntry { slot, address, hostname: None, is_ready });
        }
    }

    pub(super) fn addresses(&self) -> impl Iterator<Item = Ipv4Addr> {
        self.services.values().flat_map(|it| it.instances.values()).filter_map(|it| it.address)
    }

    /// Returns a test for the addresses that only this node allocates, so that containers which
    /// start at the same time on different nodes do not collide.
    pub(super) fn own_share(&self) -> impl Fn(Ipv4Addr) -> bool + use<> {
        let position = self.nodes.iter().position(|node| *node == self.own_node).unwrap_or(0);
        let count = self.nodes.len().max(1);
        move |address| address.to_bits() as usize % count == position
    }

    /// Adds the instances of other nodes to a table of local ones.
    pub(super) fn extend(
        &self,
        table: &mut NetworkTable,
        app: &App,
        is_local: impl Fn(&str) -> bool,
    ) {
        for entry in &mut table.services {
            let Some(spec) = entry.names.first().and_then(|it| app.services.get(it)) else {
                continue;
            };
            let Some(service) = self.services.get(&(app.name.clone(), spec.name.clone())) else {
                continue;
            };
            let remote = service.instances.iter().filter(|((_, id), _)| !is_local(id));
            let remote = remote.map(|((_, id), instance)| InstanceEntry {
                hostname: instance.address.map(|_| hostname(spec, id)),
                ..instance.clone()
            });
            table.remote.extend(remote.clone().filter_map(|instance| instance.address));
            // A slot's name resolves to its last ready entry, which must not be that of a lost node.
            entry.instances.splice(..0, remote);
            // The local flag is set sooner, but misses a successor that starts on another node.
            entry.is_updating &= service.instances.values().any(|instance| instance.is_ready);
            entry.is_updating |= service.is_updating;
        }
    }
}

#[cfg(test)]
mod tests {
    use synod_manifest::ManifestOptions;
    use synod_netns::{SERVICE_ADDRESSES, ServiceEntry};

    use super::*;

    #[test]
    fn each_address_belongs_to_one_node() {
        let names = ["a", "b", "c"];
        let shares = names.map(|own| {
            ClusterNetwork { nodes: names.map(String::from).into(), ..ClusterNetwork::new(own) }
                .own_share()
        });
        for address in INSTANCE_ADDRESSES {
            assert_eq!(shares.iter().filter(|is_own| is_own(address)).count(), 1, "{address}");
        }
    }

    #[test]
    fn adds_running_instances_of_other_nodes() {
        use InstanceState::{Failed, Ready, Retired, Unready};
        let ip = |n| Ipv4Addr::new(10, 212, 128, n);
        let mut cluster = ClusterNetwork::new("a");
        for (app, id, state, n) in [
            ("shop", "my-db-1-1", Ready, 1),
            ("shop", "my-db-2-2", Failed, 2),
            ("blog", "my-db-0-3", Ready, 3),
            ("shop", "my-db-0-9", Ready, 9),
            ("shop", "my-db-0-9", Retired, 9),
            ("shop", "my-db-0-10", Unready, 10),
        ] {
            cluster.set(app, id, state, Some(ip(n).into()));
        }
        let text = "app = 'shop'\n[service.my-db]\nimage = 'db'";
        let app = synod_manifest::parse(text, "/app.toml".as_ref(), &ManifestOptions::default());
        let mut table = NetworkTable::default();
        table.services.push(ServiceEntry {
            names: vec!["my-db".into()],
            address: *SERVICE_ADDRESSES.start(),
            stable_ports: [].into(),
            is_updating: false,
            instances: Vec::new(),
        });
        cluster.extend(&mut table, &app.unwrap(), |id| id == "my-db-1-1");
        assert_eq!(table.remote, [ip(9), ip(10)].into());
        assert_eq!(table.services[0].instances[1].hostname.as_deref(), Some("my-db-0-10"));
        assert!(table.services[0].is_updating);
    }
}

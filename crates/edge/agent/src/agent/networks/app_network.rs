//! Derives the network table of one app from its services and instances.

use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;
use std::sync::Arc;

use synod_jobs::AppRecord;
use synod_netns::{InstanceEntry, NetworkTable, SERVICE_ADDRESSES, ServiceEntry};
use synod_placement::{InstanceStatus, Phase};
use synod_registry::AddressKey;
use synod_spec::{App, Protocol, Service};

use crate::container::is_meshed_sandbox;
use crate::environment::AddressBook;

pub(super) struct AppNetwork {
    pub(super) record: Option<Arc<AppRecord>>,
    /// The service and entry of each instance, by id.
    pub(super) instances: BTreeMap<String, (String, InstanceEntry)>,
    /// The table on disk, whose service addresses are kept.
    pub(super) written: Option<NetworkTable>,
    /// The services that retired a ready instance, and have had no ready or failed one since.
    updating: BTreeSet<String>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum InstanceState {
    Exited,
    Failed,
    Ready,
    /// Draining or on standby.
    Retired,
    Unready,
}

impl From<&InstanceStatus> for InstanceState {
    fn from(status: &InstanceStatus) -> Self {
        match &status.exit {
            Some(exit) if exit.failure => Self::Failed,
            Some(_) => Self::Exited,
            None if status.ready => Self::Ready,
            None if status.phase == Phase::Draining || status.standby_address.is_some() => {
                Self::Retired
            }
            None => Self::Unready,
        }
    }
}

impl AppNetwork {
    pub(super) fn new(written: Option<NetworkTable>) -> Self {
        let services = written.iter().flat_map(|table| &table.services);
        let updating = services.filter(|service| service.is_updating);
        let updating = updating.filter_map(|service| service.names.first().cloned()).collect();
        Self { record: None, instances: BTreeMap::new(), written, updating }
    }

    pub(super) fn addresses(&self) -> impl Iterator<Item = Ipv4Addr> {
        self.instances.values().filter_map(|(_, entry)| entry.address)
    }

    pub(super) fn update(&mut self, id: &str, state: InstanceState) {
        let Some((service, entry)) = self.instances.get_mut(id) else { return };
        if state == InstanceState::Retired && entry.is_ready {
            self.updating.insert(service.clone());
        } else if matches!(state, InstanceState::Failed | InstanceState::Ready) {
            self.updating.remove(service);
        }
        entry.is_ready = state == InstanceState::Ready;
        if matches!(state, InstanceState::Exited | InstanceState::Failed) {
            self.instances.remove(id);
        }
    }

    /// Returns `None` if no instance would read the table.
    pub(super) fn table(
        &self,
        app: &App,
        addresses: &AddressBook,
        api_port: Option<u16>,
    ) -> Option<NetworkTable> {
        self.addresses().next()?;
        let old = || self.written.iter().flat_map(|table| &table.services);
        let mut unused =
            SERVICE_ADDRESSES.filter(|address| old().all(|old| old.address != *address));
        let services = app.services.values().filter_map(|service| {
            let known = old().find(|old| old.names.first() == Some(&service.name));
            let aliases = service.container.iter().flat_map(|container| &container.aliases);
            let instances = self.instances.values().filter(|(name, _)| *name == service.name);
            // Only the gateway knows an external service's instances, so it gets every connection.
            let external = service.external.as_ref().map(|_| InstanceEntry {
                slot: 0,
                address: None,
                hostname: None,
                is_ready: true,
            });
            Some(ServiceEntry {
                names: [&service.name].into_iter().chain(aliases).cloned().collect(),
                address: known.map(|known| known.address).or_else(|| unused.next())?,
                stable_ports: stable_ports(&app.name, service, addresses),
                is_updating: self.updating.contains(&service.name),
                instances: instances.map(|(_, entry)| entry.clone()).chain(external).collect(),
            })
        });
        let own_addresses = addresses.iter().filter(|(key, _)| key.app() == app.name);
        let loopback_ports =
            own_addresses.map(|(_, address)| address.port).chain(api_port).collect();
        let services: Vec<_> = services.collect();
        let process_ports = process_ports(app, &services);
        Some(NetworkTable {
            services,
            loopback_ports,
            api_port,
            process_ports,
            ..Default::default()
        })
    }
}

/// Returns the fixed ports that exactly one meshed process has, with the address of its service.
fn process_ports(app: &App, entries: &[ServiceEntry]) -> BTreeMap<u16, Ipv4Addr> {
    let mut owners = BTreeMap::new();
    for entry in entries {
        let service = entry.names.first().and_then(|name| app.services.get(name));
        let ports = service.filter(|it| is_meshed_sandbox(it)).into_iter().flat_map(|it| &it.ports);
        for number in ports.filter_map(|port| port.number) {
            owners.entry(number).and_modify(|owner| *owner = None).or_insert(Some(entry.address));
        }
    }
    owners.into_iter().filter_map(|(number, owner)| Some((number, owner?))).collect()
}

/// Returns the ports that go through the gateway. Each is also known by its stable number, which is
/// the only one that callers have for an automatic port.
fn stable_ports(app: &str, service: &Service, addresses: &AddressBook) -> BTreeMap<u16, u16> {
    let mut ports = BTreeMap::new();
    for port in &service.ports {
        let key = AddressKey::service(app, &service.name, &port.name);
        let Some(stable) = addresses.get(&key) else { continue };
        // Only the gateway applies the weights of a rollout.
        let is_direct = port.protocol == Protocol::Tcp
            && service.has_private_network()
            && service.rollout.is_none();
        let numbers = port.number.filter(|_| !is_direct).into_iter().chain([stable.port]);
        ports.extend(numbers.map(|number| (number, stable.port)));
    }
    ports
}

#[cfg(test)]
mod tests {
    use std::net::SocketAddr;

    use synod_manifest::ManifestOptions;

    use super::*;

    const DB: &str = "[service.db]\nimage = 'db'\naliases = ['sql']\n\
        ports = { sql = { port = 5432, proto = 'tcp' }, admin = { port = 80, proto = 'http' } }\n";

    fn table(network: &AppNetwork, services: &str) -> Option<NetworkTable> {
        let text = format!("app = 'shop'\n{services}");
        let app = synod_manifest::parse(&text, "/app.toml".as_ref(), &ManifestOptions::default());
        let addresses = [("shop", "sql", 1), ("shop", "admin", 2), ("other", "sql", 3)];
        let addresses = addresses.map(|(app, name, port)| {
            (AddressKey::service(app, "db", name), SocketAddr::from(([127, 0, 0, 1], port)).into())
        });
        network.table(&app.unwrap(), &addresses.into(), Some(9))
    }

    fn network(written: Option<NetworkTable>, address: Option<Ipv4Addr>) -> AppNetwork {
        let mut network = AppNetwork::new(written);
        let entry = InstanceEntry { slot: 0, address, hostname: None, is_ready: false };
        network.instances.insert("db-0-1".into(), ("db".into(), entry));
        network
    }

    #[test]
    fn table_routes_ports_and_keeps_service_addresses() {
        assert_eq!(table(&network(None, None), DB), None);
        let address = Some(Ipv4Addr::new(10, 212, 128, 1));
        let first = table(&network(None, address), DB).unwrap();
        assert_eq!(first.loopback_ports, [1, 2, 9].into());
        assert_eq!(first.services[0].names, ["db", "sql"]);
        assert_eq!(first.services[0].stable_ports, [(1, 1), (2, 2), (80, 2)].into());
        let restarted = network(Some(first.clone()), address);
        let second = table(&restarted, &format!("{DB}[service.api]\nrun = 'x'")).unwrap();
        assert_eq!(second.services[1], first.services[0]);
        assert_ne!(second.services[0].address, first.services[0].address);
        let third = table(&restarted, "external.db.consul = 'db'").unwrap();
        assert!(third.services[0].instances.iter().any(|it| it.is_ready && it.address.is_none()));
    }

    #[test]
    fn service_updates_after_it_retires_a_ready_instance() {
        use InstanceState::{Exited, Failed, Ready, Retired, Unready};
        for (states, is_updating) in [
            (&[Ready, Retired, Unready, Exited][..], true),
            (&[Ready, Retired, Ready], false),
            (&[Ready, Retired, Failed], false),
            (&[Ready, Unready], false),
            (&[Unready, Retired], false),
        ] {
            let mut network = network(None, None);
            states.iter().for_each(|state| network.update("db-0-1", *state));
            assert_eq!(network.updating.contains("db"), is_updating, "{states:?}");
        }
    }
}

//! Decides what a name means to a container, and where its connections go.

use std::net::{Ipv4Addr, SocketAddrV4};

use crate::address::{HOST_ADDRESS, RESOLVER, is_virtual};
use crate::{InstanceEntry, MeshDestination, MeshMember, NetworkSpec, NetworkTable, ServiceEntry};

#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Target {
    Closed,
    /// The same port of any of these instances.
    Containers(Vec<Ipv4Addr>),
    /// Consul's API or ZooKeeper's protocol at this address of the host, unless the container listens
    /// on the port itself.
    Daemon(SocketAddrV4),
    /// The same loopback address on the host, unless the container listens there itself.
    Forwarded,
    /// An address to dial on the host.
    Host(SocketAddrV4),
    /// The container's own loopback.
    Local,
    Resolver,
}

pub(crate) fn target(table: &NetworkTable, caller: &NetworkSpec, to: SocketAddrV4) -> Target {
    let (ip, port) = (*to.ip(), to.port());
    if let Some(discovery) = table.discovery {
        let is_dialled = |listener: &SocketAddrV4| {
            listener.port() == port
                && [Ipv4Addr::LOCALHOST, HOST_ADDRESS, *listener.ip()].contains(&ip)
        };
        if let Some(listener) =
            discovery.consul.into_iter().chain(discovery.zookeeper).find(is_dialled)
        {
            return Target::Daemon(listener);
        }
        let has_catalog = discovery.consul.or(discovery.dns).is_some();
        // The catalog lists stable addresses to containers in this form.
        if has_catalog && ip == HOST_ADDRESS && table.loopback_ports.contains(&port) {
            return host_port(port);
        }
    }
    match ip {
        _ if to == RESOLVER => Target::Resolver,
        Ipv4Addr::LOCALHOST if table.loopback_ports.contains(&port) => Target::Forwarded,
        _ if ip.is_loopback() => Target::Local,
        HOST_ADDRESS if caller.opens_host() => host_port(port),
        _ if instances(table).any(|it| it.address == Some(ip)) => Target::Containers(vec![ip]),
        _ if is_virtual(ip.into()) => {
            let service = table.services.iter().find(|service| service.address == ip);
            service.map_or(Target::Closed, |service| service_target(service, port))
        }
        // On the host, 0.0.0.0 means loopback.
        _ if ip.is_link_local() || matches!(ip.octets()[0], 0 | 224..) => Target::Closed,
        _ => Target::Host(to),
    }
}

/// Returns where the data plane connects a meshed instance, or `None` if the shim handles `target`.
/// An address in the container's loopback range applies only if nothing listens there.
pub(crate) fn mesh_destination(
    table: &NetworkTable,
    member: &MeshMember,
    target: &Target,
    to: SocketAddrV4,
) -> Option<MeshDestination> {
    let port = to.port();
    let is_sibling = |service: &&ServiceEntry| {
        member.listens_on_loopback
            && (target, *to.ip()) == (&Target::Local, Ipv4Addr::LOCALHOST)
            && table.process_ports.get(&port) == Some(&service.address)
            && service.names.first() != Some(&member.service)
    };
    let sibling = table.services.iter().find(is_sibling).map(|it| service_target(it, port));
    Some(match sibling.as_ref().unwrap_or(target) {
        Target::Containers(candidates) if !candidates.is_empty() => {
            MeshDestination::Instances { candidates: candidates.clone(), port }
        }
        Target::Forwarded | Target::Local
            if *to.ip() == Ipv4Addr::LOCALHOST && table.api_port != Some(port) =>
        {
            MeshDestination::Loopback { port }
        }
        Target::Host(address) if address.ip().is_loopback() => {
            MeshDestination::Loopback { port: address.port() }
        }
        Target::Host(address) => MeshDestination::Outside { address: *address, names: Vec::new() },
        _ => return None,
    })
}

fn service_target(service: &ServiceEntry, port: u16) -> Target {
    let has_ready = service.instances.iter().any(|instance| instance.is_ready);
    // The gateway accepts every connection, so it gets only those that it can serve or hold.
    if let Some(&stable) = service.stable_ports.get(&port)
        && (has_ready || service.is_updating)
    {
        return host_port(stable);
    }
    let best = service.instances.iter().filter(|instance| instance.is_ready == has_ready);
    Target::Containers(best.filter_map(|instance| instance.address).collect())
}

fn host_port(port: u16) -> Target {
    Target::Host(SocketAddrV4::new(Ipv4Addr::LOCALHOST, port))
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Resolution {
    Address(Ipv4Addr),
    /// The daemon's DNS server at this address answers.
    Catalog(SocketAddrV4),
    /// The host's resolvers answer.
    External,
    NotFound,
}

/// Resolves a name in lower case, without a final dot.
pub(crate) fn resolve(table: &NetworkTable, caller: &NetworkSpec, name: &str) -> Resolution {
    if let Some(service) = find_service(table, name) {
        // A program that listens on its service's name must get the address that callers dial.
        let is_own = service.instances.iter().any(|it| it.address == Some(caller.address));
        return Resolution::Address(if is_own { caller.address } else { service.address });
    }
    let best = |matches: &mut dyn Iterator<Item = &InstanceEntry>| {
        Some(matches.max_by_key(|it| (it.address == Some(caller.address), it.is_ready))?.address)
    };
    if let Some((slot, service)) = name.split_once('.')
        && let (Ok(slot), Some(service)) = (slot.parse::<u32>(), find_service(table, service))
    {
        return match best(&mut service.instances.iter().filter(|it| it.slot == slot)) {
            Some(address) => Resolution::Address(address.unwrap_or(service.address)),
            None => Resolution::NotFound,
        };
    }
    let is_name = |other: &String| other.eq_ignore_ascii_case(name);
    match best(&mut instances(table).filter(|it| it.hostname.iter().any(is_name))).flatten() {
        Some(address) => Resolution::Address(address),
        // Servers such as MySQL look up each client, and must not wait for the host's resolvers.
        None if name.ends_with(".212.10.in-addr.arpa") => Resolution::NotFound,
        // The gateway's names lead to the services of other apps.
        None if caller.mesh.is_some() && name.ends_with(".localhost") => {
            Resolution::Address(Ipv4Addr::LOCALHOST)
        }
        None => match table.discovery.and_then(|discovery| discovery.dns) {
            Some(server) if name.ends_with(".consul") || name.ends_with(".synod") => {
                Resolution::Catalog(server)
            }
            _ => Resolution::External,
        },
    }
}

fn find_service<'a>(table: &'a NetworkTable, name: &str) -> Option<&'a ServiceEntry> {
    table.services.iter().find(|it| it.names.iter().any(|other| other.eq_ignore_ascii_case(name)))
}

fn instances(table: &NetworkTable) -> impl Iterator<Item = &InstanceEntry> {
    table.services.iter().flat_map(|service| &service.instances)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn instance(n: u8) -> Ipv4Addr {
        Ipv4Addr::new(10, 212, 128, n)
    }

    /// Each instance is its address, or 0 for a process, and whether it is ready.
    fn service(name: &str, n: u8, instances: &[(u8, bool)]) -> ServiceEntry {
        let entries = instances.iter().zip(0..).map(|(&(n, is_ready), slot)| InstanceEntry {
            slot,
            address: (n > 0).then(|| instance(n)),
            hostname: Some(format!("Host-{n}")),
            is_ready,
        });
        ServiceEntry {
            names: vec![name.into(), format!("{name}.Example.com")],
            address: Ipv4Addr::new(10, 212, 0, n),
            stable_ports: [(80, 20_000)].into(),
            is_updating: name == "updating",
            instances: entries.collect(),
        }
    }

    fn fixture() -> (NetworkTable, NetworkSpec) {
        let services = vec![
            service("own", 2, &[(1, false)]),
            service("db", 3, &[(2, true), (3, false), (4, true)]),
            service("process", 4, &[(0, false)]),
            service("updating", 5, &[]),
        ];
        let caller = NetworkSpec {
            data_dir: "/data".into(),
            app: "shop".into(),
            address: instance(1),
            hostname: "host-1".into(),
            hosts: [].into(),
            mesh: None,
        };
        (NetworkTable { services, loopback_ports: [20_000].into(), ..Default::default() }, caller)
    }

    #[test]
    fn chooses_targets() {
        let (table, mut caller) = fixture();
        let containers =
            |all: &[u8]| Target::Containers(all.iter().map(|n| instance(*n)).collect());
        for (to, expected) in [
            ("10.212.0.3:5432", containers(&[2, 4])),
            ("10.212.0.3:80", host_port(20_000)),
            ("10.212.0.2:80", containers(&[1])),
            ("10.212.0.4:80", containers(&[])),
            ("10.212.0.5:80", host_port(20_000)),
            ("10.212.128.3:80", containers(&[3])),
            ("10.212.128.9:80", Target::Closed),
            ("10.212.0.1:22", Target::Closed),
            ("127.0.0.1:20000", Target::Forwarded),
            ("127.0.0.2:20000", Target::Local),
            ("127.0.0.1:22", Target::Local),
            ("127.0.0.11:53", Target::Resolver),
            ("0.0.0.0:22", Target::Closed),
            ("169.254.1.1:80", Target::Closed),
            ("224.0.0.1:80", Target::Closed),
            ("192.0.2.1:443", Target::Host("192.0.2.1:443".parse().unwrap())),
        ] {
            assert_eq!(target(&table, &caller, to.parse().unwrap()), expected, "{to}");
        }
        caller.hosts.insert("machine".into(), "host".into());
        assert_eq!(target(&table, &caller, SocketAddrV4::new(HOST_ADDRESS, 22)), host_port(22));
    }

    #[test]
    fn data_plane_gets_every_connection_that_leaves_a_meshed_instance() {
        let (mut table, caller) = fixture();
        table.loopback_ports.insert(9);
        table.api_port = Some(9);
        table.process_ports =
            [(6379, table.services[1].address), (7, table.services[0].address)].into();
        let member = MeshMember { service: "own".into(), listens_on_loopback: true };
        let loopback = |port| Some(MeshDestination::Loopback { port });
        let db = |port| {
            Some(MeshDestination::Instances { candidates: vec![instance(2), instance(4)], port })
        };
        let address = "192.0.2.1:443".parse().unwrap();
        for (to, expected) in [
            ("10.212.0.3:5432", db(5432)),
            ("127.0.0.1:6379", db(6379)),
            ("127.0.0.1:7", loopback(7)),
            ("10.212.0.3:80", loopback(20_000)),
            ("127.0.0.1:20000", loopback(20_000)),
            ("127.0.0.1:22", loopback(22)),
            ("192.0.2.1:443", Some(MeshDestination::Outside { address, names: Vec::new() })),
            ("127.0.0.1:9", None),
            ("127.0.0.2:22", None),
            ("127.0.0.11:53", None),
            ("169.254.1.1:80", None),
        ] {
            let to = to.parse().unwrap();
            assert_eq!(
                mesh_destination(&table, &member, &target(&table, &caller, to), to),
                expected,
                "{to}"
            );
        }
    }

    #[test]
    fn reaches_discovery_only_if_enabled() {
        let (mut table, caller) = fixture();
        let [api, dns] = [8500, 8600].map(|port| SocketAddrV4::new(Ipv4Addr::LOCALHOST, port));
        let targets = |table: &NetworkTable| {
            ["127.0.0.1:8500", "10.212.0.1:8500", "10.212.0.1:20000", "10.212.0.1:22"]
                .map(|to| target(table, &caller, to.parse().unwrap()))
        };
        assert_eq!(
            targets(&table),
            [Target::Local, Target::Closed, Target::Closed, Target::Closed]
        );
        assert_eq!(resolve(&table, &caller, "db.service.consul"), Resolution::External);
        table.discovery =
            Some(crate::DiscoveryAddresses { consul: Some(api), dns: Some(dns), zookeeper: None });
        let expected =
            [Target::Daemon(api), Target::Daemon(api), host_port(20_000), Target::Closed];
        assert_eq!(targets(&table), expected);
        assert_eq!(resolve(&table, &caller, "db.service.consul"), Resolution::Catalog(dns));
        assert_eq!(resolve(&table, &caller, "db.shop.synod"), Resolution::Catalog(dns));
        assert_eq!(resolve(&table, &caller, "consul.example"), Resolution::External);
    }

    #[test]
    fn zookeeper_listener_opens_only_its_own_port() {
        let (mut table, caller) = fixture();
        let listener = SocketAddrV4::new(Ipv4Addr::LOCALHOST, 2181);
        table.discovery =
            Some(crate::DiscoveryAddresses { zookeeper: Some(listener), ..Default::default() });
        for (to, expected) in [
            ("127.0.0.1:2181", Target::Daemon(listener)),
            ("10.212.0.1:2181", Target::Daemon(listener)),
            ("127.0.0.2:2181", Target::Local),
            ("10.212.0.1:20000", Target::Closed),
        ] {
            assert_eq!(target(&table, &caller, to.parse().unwrap()), expected, "{to}");
        }
    }

    #[test]
    fn resolves_names() {
        let (table, caller) = fixture();
        let address = |c, d| Resolution::Address(Ipv4Addr::new(10, 212, c, d));
        for (name, expected) in [
            ("db", address(0, 3)),
            ("db.example.com", address(0, 3)),
            ("own", address(128, 1)),
            ("1.db", address(128, 3)),
            ("0.process", address(0, 4)),
            ("host-4", address(128, 4)),
            ("7.db", Resolution::NotFound),
            ("1.0.212.10.in-addr.arpa", Resolution::NotFound),
            ("www.db", Resolution::External),
            ("", Resolution::External),
        ] {
            assert_eq!(resolve(&table, &caller, name), expected, "{name}");
        }
    }
}

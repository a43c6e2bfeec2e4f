//! Finds the records of a name in the catalog.

use std::net::IpAddr;

use simple_dns::{QTYPE, RCODE, TYPE};
use synod_catalog::{Caller, CatalogInstance, CatalogView, CheckStatus};
use synod_consul_policy::{Access, Authorizer, Resource};

use crate::name::{self, CONSUL, CatalogName, SYNOD, split_last};
use crate::response::{DnsResponse, Record};

/// The most CNAME records that one query follows.
const ALIASES_MAX: usize = 3;

type Records = Result<Vec<Record>, RCODE>;

/// The inputs of one query, other than its name.
pub(crate) struct Lookup<'a> {
    pub(crate) view: &'a CatalogView,
    pub(crate) datacenter: &'a str,
    pub(crate) caller: Caller,
    pub(crate) authorizer: Authorizer,
    pub(crate) kind: QTYPE,
    /// Decides the order of the records.
    pub(crate) seed: u64,
}

impl Lookup<'_> {
    pub(crate) fn respond(&self, name: &str) -> DnsResponse {
        let mut records = self.records(name);
        for _ in 0..ALIASES_MAX {
            if let Ok(records) = &mut records
                && let Some(Record::Cname(target)) = records.last()
                && let Ok(more) = self.records(target)
                && !more.iter().any(|record| records.contains(record))
            {
                records.extend(more);
            }
        }
        DnsResponse { records, zone: split_zone(name).map(|(_, zone)| zone) }
    }

    /// Returns the records of the queried type in random order, or one CNAME.
    fn records(&self, name: &str) -> Records {
        let mut records = match split_zone(name) {
            Some((name, SYNOD)) => self.in_app(name).or_else(|_| self.in_zone(name, SYNOD))?,
            Some((name, zone)) => self.in_zone(name, zone)?,
            None => vec![self.reverse(name).ok_or(RCODE::Refused)?],
        };
        records.sort_unstable();
        records.dedup();
        shuffle(&mut records, self.seed);
        // A name with a CNAME can have no other record.
        if records.iter().all(|record| record.kind() == TYPE::CNAME) {
            records.truncate(1);
        } else {
            let is_queried = |kind| [QTYPE::ANY, QTYPE::TYPE(kind)].contains(&self.kind);
            records.retain(|record| record.kind() != TYPE::CNAME && is_queried(record.kind()));
        }
        Ok(records)
    }

    fn in_zone(&self, name: &str, zone: &'static str) -> Records {
        match CatalogName::parse(name, self.datacenter) {
            CatalogName::Address(address) => Ok(vec![Record::Address(address)]),
            CatalogName::Apex => {
                let server = self.qualify(&self.caller.node, "node", zone).map(Record::Ns);
                Ok(server.into_iter().chain([Record::Soa { zone }]).collect())
            }
            CatalogName::Node(name) => self.node(name).ok_or(RCODE::NameError),
            CatalogName::Parent => Ok(Vec::new()),
            CatalogName::Service { name, tag } => self.service(name, zone, |instance| {
                tag.is_none_or(|tag| instance.service.has_tag(tag))
            }),
            CatalogName::Unknown => Err(RCODE::NameError),
            CatalogName::Unsupported => Err(RCODE::Refused),
        }
    }

    /// Looks up `[<port>.]<service>.<app>`.
    fn in_app(&self, name: &str) -> Records {
        let (rest, app) = split_last(name);
        let (port, service) = split_last(rest);
        if rest.is_empty() && !app.is_empty() {
            // Resolvers that query one label at a time stop at NXDOMAIN (RFC 8020).
            return Ok(Vec::new());
        }
        let is_named = |instance: CatalogInstance<'_>| {
            instance.service.managed.as_ref().is_some_and(|own| {
                own.app == app && own.service == service && (port.is_empty() || own.port == port)
            })
        };
        self.service(&format!("{app}-{service}"), SYNOD, is_named)
            .or_else(|_| self.service(&format!("{app}-{service}-{port}"), SYNOD, is_named))
    }

    fn service(
        &self,
        name: &str,
        zone: &str,
        filter: impl Fn(CatalogInstance<'_>) -> bool,
    ) -> Records {
        let instances = self.view.instances(name).filter(|it| filter(*it) && self.is_readable(*it));
        let records: Vec<_> = instances.filter_map(|it| self.instance(it, zone)).collect();
        if records.is_empty() { Err(RCODE::NameError) } else { Ok(records) }
    }

    fn instance(&self, instance: CatalogInstance<'_>, zone: &str) -> Option<Record> {
        let weight = match instance.status() {
            CheckStatus::Passing => instance.service.weights.passing,
            CheckStatus::Warning => instance.service.weights.warning,
            CheckStatus::Critical => return None,
        };
        let listed = self.caller.address_of(self.view, instance)?;
        let is_srv = self.kind == QTYPE::TYPE(TYPE::SRV);
        let (target, address) = match host_record(&listed.host)? {
            Record::Address(address) if is_srv => {
                let is_nodes =
                    instance.service.address.is_empty() && listed.host == instance.node.address;
                let node = is_nodes.then(|| self.qualify(&instance.node.name, "node", zone));
                (
                    node.flatten().or_else(|| self.qualify(&hex(address), "addr", zone))?,
                    Some(address),
                )
            }
            Record::Cname(host) if is_srv => (host, None),
            record => return Some(record),
        };
        Some(Record::Srv { target, port: listed.port, weight, address })
    }

    fn node(&self, name: &str) -> Option<Vec<Record>> {
        let node = self.view.node(name).filter(|node| self.allows(Resource::Node, &node.name))?;
        let mut records = vec![host_record(&self.caller.node_address(self.view, node)?)?];
        if matches!(self.kind, QTYPE::TYPE(TYPE::TXT) | QTYPE::ANY) {
            records.extend(node.meta.iter().map(
                |(key, value)| match key.starts_with("rfc1035-") {
                    true => Record::Txt(value.clone()),
                    false => Record::Txt(format!("{key}={value}")),
                },
            ));
        }
        Some(records)
    }

    /// Names the node at an address, or else a service.
    fn reverse(&self, name: &str) -> Option<Record> {
        let address = name::parse_reverse(name)?.to_string();
        let mut nodes = self.view.nodes().filter(|node| node.address == address);
        let target = match nodes.find(|node| self.allows(Resource::Node, &node.name)) {
            Some(node) => self.qualify(&node.name, "node", CONSUL),
            None => {
                let mut instances = self.view.all_instances();
                let found =
                    instances.find(|it| it.service.address == address && self.is_readable(*it))?;
                self.qualify(&found.service.name, "service", CONSUL)
            }
        };
        target.map(Record::Ptr)
    }

    fn qualify(&self, name: &str, kind: &str, zone: &str) -> Option<String> {
        Some([name, kind, self.datacenter, zone].join(".")).filter(|name| name::is_valid(name))
    }

    fn is_readable(&self, instance: CatalogInstance<'_>) -> bool {
        self.allows(Resource::Node, &instance.node.name)
            && self.allows(Resource::Service, &instance.service.name)
    }

    fn allows(&self, resource: Resource, name: &str) -> bool {
        self.authorizer.allows(resource, Access::Read, name)
    }
}

fn split_zone(name: &str) -> Option<(&str, &'static str)> {
    let (rest, last) = split_last(name);
    Some((rest, [CONSUL, SYNOD].into_iter().find(|zone| *zone == last)?))
}

/// Returns `None` if `host` is neither an address nor a valid name.
fn host_record(host: &str) -> Option<Record> {
    if let Ok(address) = host.parse::<IpAddr>() {
        return Some(Record::Address(address.to_canonical()));
    }
    let host = host.strip_suffix('.').unwrap_or(host);
    name::is_valid(host).then(|| Record::Cname(host.to_ascii_lowercase()))
}

fn hex(address: IpAddr) -> String {
    match address {
        IpAddr::V4(address) => format!("{:08x}", address.to_bits()),
        IpAddr::V6(address) => format!("{:032x}", address.to_bits()),
    }
}

/// Fisher-Yates, with Knuth's linear congruential generator.
fn shuffle(records: &mut [Record], mut state: u64) {
    for last in (1..records.len()).rev() {
        state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
        records.swap(last, (state >> 32) as usize % (last + 1));
    }
}

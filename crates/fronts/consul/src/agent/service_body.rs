//! The body of a service registration.

use std::collections::BTreeMap;
use std::net::IpAddr;

use serde::Deserialize;
use serde_json::Value;
use synod_catalog::{CatalogService, ServiceWeights, TaggedAddress};

use super::check_body::{CheckBody, ParsedCheck};
use super::{AgentResult, first_set, refuse};
use crate::error::ConsulError;
use crate::wire::{AddressJson, WeightsJson, check_scopes};

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "PascalCase")]
pub(super) struct ServiceBody {
    id: String,
    name: String,
    tags: Vec<String>,
    address: String,
    port: u16,
    tagged_addresses: BTreeMap<String, AddressJson<'static>>,
    meta: BTreeMap<String, String>,
    weights: Option<WeightsJson>,
    enable_tag_override: bool,
    check: CheckBody,
    checks: Vec<CheckBody>,
    // Ignored.
    token: String,
    // Refused.
    kind: Value,
    proxy: Value,
    connect: ConnectBody,
    ports: Value,
    socket_path: Value,
    locality: Value,
    namespace: String,
    partition: String,
}

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "PascalCase")]
struct ConnectBody {
    native: Value,
    /// Even an empty object requests a sidecar.
    sidecar_service: Option<Value>,
}

impl ServiceBody {
    pub(super) fn parse(self) -> AgentResult<(CatalogService, Vec<ParsedCheck>)> {
        let has_sidecar = self.connect.sidecar_service.is_some().into();
        refuse("Connect", &[&self.kind, &self.proxy, &self.connect.native, &has_sidecar])?;
        refuse("Ports, SocketPath or Locality", &[&self.ports, &self.socket_path, &self.locality])?;
        check_scopes(&[&self.namespace, &self.partition])?;
        let Self { name, tags, address, port, meta, enable_tag_override, .. } = self;
        if name.is_empty() {
            return Err(ConsulError::bad_request("Missing service name"));
        }
        let weights = match self.weights {
            None => ServiceWeights::default(),
            Some(WeightsJson { passing: 0, .. }) => {
                return Err(ConsulError::bad_request(
                    "Invalid Weights: Passing must be greater than 0",
                ));
            }
            Some(WeightsJson { passing, warning }) => ServiceWeights { passing, warning },
        };
        let mut tagged_addresses = default_tagged_addresses(&address, port)?;
        for (tag, AddressJson { address, port }) in self.tagged_addresses {
            tagged_addresses.insert(tag, TaggedAddress { address: address.into(), port });
        }

        let id = first_set([&self.id, &name]);
        let single = Some(self.check).filter(|check| *check != CheckBody::default());
        let bodies: Vec<_> = single.into_iter().chain(self.checks).collect();
        let checks = bodies.iter().zip(1..).map(|(body, number)| {
            let suffix = if bodies.len() > 1 { format!(":{number}") } else { String::new() };
            body.parse(&id, &format!("service:{id}{suffix}"), &format!("Service '{name}' check"))
        });
        let checks = checks.collect::<AgentResult<_>>()?;
        let service = CatalogService {
            id,
            name,
            tags,
            address,
            port,
            tagged_addresses,
            meta,
            weights,
            enable_tag_override,
            managed: None,
        };
        Ok((service, checks))
    }
}

fn default_tagged_addresses(
    address: &str,
    port: u16,
) -> AgentResult<BTreeMap<String, TaggedAddress>> {
    let tags = match address.trim_matches(['[', ']']).parse::<IpAddr>() {
        Err(_) => return Ok(BTreeMap::new()),
        Ok(ip) if ip.is_unspecified() => {
            return Err(ConsulError::bad_request(format!(
                "Invalid service address {address:?}; omit it to use the node's address"
            )));
        }
        Ok(IpAddr::V4(_)) => ["lan_ipv4", "wan_ipv4"],
        Ok(IpAddr::V6(_)) => ["lan_ipv6", "wan_ipv6"],
    };
    Ok(tags.map(|tag| (tag.into(), TaggedAddress { address: address.into(), port })).into())
}

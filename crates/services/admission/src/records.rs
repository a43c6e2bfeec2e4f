//! Reads and checks node records.

use std::net::IpAddr;

use synod_controller::{VersionedRecord, list};
use synod_jobs::{DataBinding, DataSlot};
use synod_nodes::{NodeAddress, NodeRecord};
use synod_store::{KeyRange, SYNOD, Store};

use crate::AdmissionError;

/// Lists the nodes with a linearizable read.
pub async fn list_nodes(store: &dyn Store) -> Result<Vec<NodeRecord>, AdmissionError> {
    let listing = list(store, SYNOD, &[KeyRange::prefix(NodeRecord::PREFIX)]).await?;
    listing.kvs.iter().map(|kv| Ok(NodeRecord::from_key_value(kv)?.1)).collect()
}

#[must_use]
pub fn server_addresses(nodes: &[NodeRecord]) -> Vec<String> {
    nodes.iter().filter(|node| node.is_server()).map(|node| node.address.api()).collect()
}

/// Returns the URL of a server's member, or `None` for a worker.
#[must_use]
pub fn peer_url(address: &NodeAddress) -> Option<String> {
    address.peer_port.map(|port| format!("https://{}", address.with_port(port)))
}

/// Checks that a new node's name and address are valid, and that none of `others` has them.
pub fn check_node(
    name: &str,
    address: &NodeAddress,
    others: &[NodeRecord],
) -> Result<(), AdmissionError> {
    let host = &address.host;
    if !is_label(name) {
        return Err(AdmissionError::Invalid(format!(
            "{name:?} is not a valid node name; pass --name with up to 63 lowercase letters, digits \
             and hyphens"
        )));
    }
    let is_host = match host.parse::<IpAddr>() {
        Ok(ip) => !ip.is_unspecified(),
        Err(_) => host.len() <= 253 && host.split('.').all(is_label),
    };
    if !is_host {
        return Err(AdmissionError::Invalid(format!(
            "other nodes cannot connect to {host:?}; pass --advertise with an IP address or a host \
             name of this machine, without a port"
        )));
    }
    for other in others {
        let (taken, flag) = if other.name == name {
            ("this name".to_owned(), "--name")
        } else if other.address.api() == address.api() {
            (format!("the address {}", address.api()), "--advertise")
        } else {
            continue;
        };
        return Err(AdmissionError::Conflict(format!(
            "node {0} already has {taken}; choose another with {flag}, or run `synod node remove \
             {0}` on a server",
            other.name
        )));
    }
    Ok(())
}

/// Fails if data is bound to `name`, because a new machine would start those slots empty.
pub async fn check_no_data(store: &dyn Store, name: &str) -> Result<(), AdmissionError> {
    let ranges = [KeyRange::prefix(DataBinding::PREFIX)];
    let mut slots = Vec::new();
    for kv in list(store, SYNOD, &ranges).await?.kvs {
        let (DataSlot { app, service, slot }, binding) = DataBinding::from_key_value(&kv)?;
        if binding.node == name {
            slots.push(format!("{app}/{service} slot {slot}"));
        }
    }
    if slots.is_empty() {
        return Ok(());
    }
    Err(AdmissionError::Conflict(format!(
        "the former node {name} had the data of {}. If this machine has that data, or the \
         slots may start empty, add --adopt-data. Otherwise choose another --name, and then \
         run `synod data import` on a server",
        slots.join(", ")
    )))
}

fn is_label(text: &str) -> bool {
    let is_allowed = |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit() || byte == b'-';
    (1..=63).contains(&text.len()) && text.bytes().all(is_allowed) && text.trim_matches('-') == text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn checks_name_and_host() {
        let check = |name, host: &str| {
            let address =
                NodeAddress { host: host.into(), api_port: 1, tunnel_port: 2, peer_port: None };
            check_node(name, &address, &[]).is_ok()
        };
        for host in ["10.0.0.1", "fd00::1", "a.example.com"] {
            assert!(check("web-1", host), "{host}");
        }
        for host in ["", "0.0.0.0", "::", "10.0.0.1:7979", "a,b", "a/b"] {
            assert!(!check("web-1", host), "{host}");
        }
        for name in ["", "-a", "a/b", "a.b", "A"] {
            assert!(!check(name, "10.0.0.1"), "{name}");
        }
    }
}

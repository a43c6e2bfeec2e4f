//! `service.ports`: names, numbers and protocols.

use std::net::{Ipv4Addr, SocketAddr};

use synod_spec::{Port, Protocol};
use synod_text::did_you_mean;
use synod_toml::{NodeValue, TomlNode};

use crate::name::check_name;
use crate::reader::{ManifestReader, one_or_many};
use crate::section::{ManifestSection, SectionKeys, open_map};

pub(crate) const PORT_KEYS: SectionKeys =
    SectionKeys { supported: &["port", "proto", "publish"], planned: &[] };

/// A port and its declaration.
pub(crate) struct OutlinePort<'a> {
    pub(crate) port: Port,
    pub(crate) node: &'a TomlNode,
}

pub(crate) fn read_ports<'a>(
    reader: &ManifestReader<'_>,
    node: &'a TomlNode,
) -> Vec<OutlinePort<'a>> {
    let mut ports = Vec::new();
    for entry in open_map(reader, node).unwrap_or_default() {
        check_name(reader, entry, "port");
        let (number, protocol) = read_port(reader, &entry.node);
        let publish = entry.node.get("publish").map(one_or_many).unwrap_or_default();
        let publish = publish.iter().filter_map(|node| read_published(reader, node)).collect();
        let port = Port { name: entry.key.clone(), number, protocol, publish };
        ports.push(OutlinePort { port, node: &entry.node });
    }
    ports
}

/// Reads a port. Invalid values are reported and replaced with defaults.
fn read_port(reader: &ManifestReader<'_>, node: &TomlNode) -> (Option<u16>, Protocol) {
    if !matches!(node.value, NodeValue::Table(_)) {
        return (read_number(reader, node), Protocol::default());
    }
    let Some(section) = ManifestSection::open(reader, node, &PORT_KEYS) else {
        return (None, Protocol::default());
    };
    let number = section.get("port").and_then(|node| read_number(reader, node));
    let protocol = section.get("proto").and_then(|node| read_protocol(reader, node));
    (number, protocol.unwrap_or_default())
}

fn read_number(reader: &ManifestReader<'_>, node: &TomlNode) -> Option<u16> {
    match &node.value {
        NodeValue::Integer(_) => {
            let number = reader.integer(node, 1..=u32::from(u16::MAX))?;
            u16::try_from(number).ok()
        }
        NodeValue::String(_) => {
            let text = reader.string(node)?;
            if text != "auto" {
                let message = format!("must be \"auto\" or a port number, found {text:?}");
                reader.report_help(node, message, "\"auto\" gives each instance a free port");
            }
            None
        }
        _ => {
            let found = node.kind();
            reader.report(node, format!("must be \"auto\" or a port number, found {found}"));
            None
        }
    }
}

/// Reads `"ADDRESS:PORT"`, or a port on loopback.
fn read_published(reader: &ManifestReader<'_>, node: &TomlNode) -> Option<SocketAddr> {
    let on_loopback = |port| SocketAddr::from((Ipv4Addr::LOCALHOST, port));
    if node.as_str().is_none() {
        return reader.short_integer(node, 1..=u16::MAX).map(on_loopback);
    }
    reader.parsed(node, |text| {
        let address = text.parse().ok().or_else(|| text.parse().ok().map(on_loopback));
        address.filter(|address| address.port() > 0).ok_or_else(|| {
            format!("must be a port or an address such as \"0.0.0.0:8080\", found {text:?}")
        })
    })
}

pub(crate) fn protocol_name(protocol: Protocol) -> &'static str {
    match protocol {
        Protocol::Grpc => "grpc",
        Protocol::Http => "http",
        Protocol::Tcp => "tcp",
    }
}

pub(crate) fn read_protocol(reader: &ManifestReader<'_>, node: &TomlNode) -> Option<Protocol> {
    let text = reader.string(node)?;
    match text.as_str() {
        "grpc" => return Some(Protocol::Grpc),
        "http" => return Some(Protocol::Http),
        "tcp" => return Some(Protocol::Tcp),
        "udp" => reader.report_help(node, "\"udp\": not supported yet", PROTOCOL_HELP),
        other => {
            let suggestion = did_you_mean(other, ["grpc", "http", "tcp"]);
            reader.report_help(
                node,
                format!("unknown protocol {other:?}{suggestion}"),
                PROTOCOL_HELP,
            );
        }
    }
    None
}

const PROTOCOL_HELP: &str = "the protocols are: grpc, http, tcp";

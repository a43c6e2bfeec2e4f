//! `service.ports`: names, numbers and protocols.

use synod_spec::{Port, Protocol};
use synod_text::did_you_mean;
use synod_toml::{NodeValue, TomlNode};

use crate::name::check_name;
use crate::reader::ManifestReader;
use crate::section::{ManifestSection, SectionKeys, open_map};

pub(crate) const PORT_KEYS: SectionKeys =
    SectionKeys { supported: &["port", "proto"], planned: &[] };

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
        let port = Port { name: entry.key.clone(), number, protocol, publish: Vec::new() };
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

fn read_protocol(reader: &ManifestReader<'_>, node: &TomlNode) -> Option<Protocol> {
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

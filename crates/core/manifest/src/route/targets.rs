//! Reads a route's `to`.

use synod_spec::{Kind, Port, Protocol, RouteTarget};
use synod_toml::{NodeValue, TomlNode};

use crate::defaults;
use crate::outline::{ManifestOutline, OutlineService};
use crate::reader::ManifestReader;
use crate::section::{ManifestSection, SectionKeys};

const TARGET_KEYS: SectionKeys = SectionKeys { supported: &["service", "weight"], planned: &[] };

/// The protocols that a route can forward to.
pub(super) const ROUTABLE: [Protocol; 2] = [Protocol::Grpc, Protocol::Http];
/// The protocols that a `tcp` route can relay.
pub(super) const RELAYABLE: [Protocol; 3] = [Protocol::Grpc, Protocol::Http, Protocol::Tcp];
/// Keeps the sum of the weights well below `u32::MAX`.
const TARGETS_MAX: usize = 100;

pub(super) const TO_HELP: &str = "to = \"api\", to = \"api:http\", or a list such as \
    [{ service = \"api\", weight = 90 }, { service = \"canary\", weight = 10 }]";

/// The ports that a target may have.
#[derive(Clone, Copy)]
pub(super) struct TargetPorts<'a> {
    pub(super) protocols: &'a [Protocol],
    /// A target without a port name prefers a port with this one's name, and then its protocol.
    pub(super) preferred: Option<&'a Port>,
}

pub(super) fn read_targets(
    reader: &ManifestReader<'_>,
    outline: &ManifestOutline<'_>,
    node: &TomlNode,
    ports: TargetPorts<'_>,
) -> Option<Vec<RouteTarget>> {
    let nodes = match &node.value {
        NodeValue::Array(nodes) => nodes,
        NodeValue::String(_) => {
            return read_endpoint(reader, outline, node, ports, defaults::ROUTE_WEIGHT)
                .map(|target| vec![target]);
        }
        _ => {
            let message = format!("must be a service or a list, found {}", node.kind());
            reader.report_help(node, message, TO_HELP);
            return None;
        }
    };
    if nodes.is_empty() || nodes.len() > TARGETS_MAX {
        let message = format!("must have 1 to {TARGETS_MAX} services, found {}", nodes.len());
        reader.report_help(node, message, TO_HELP);
        return None;
    }
    let parsed_targets: Vec<_> =
        nodes.iter().map(|node| read_target(reader, outline, node, ports)).collect();
    let targets = parsed_targets.into_iter().collect::<Option<Vec<_>>>()?;
    for (index, target) in targets.iter().enumerate() {
        let is_same =
            |other: &RouteTarget| other.service == target.service && other.port == target.port;
        if targets[..index].iter().any(is_same) {
            let message = format!("\"{}:{}\" is listed twice", target.service, target.port);
            reader.report_help(&nodes[index], message, "list it once, with the sum of the weights");
        }
    }
    if targets.iter().all(|target| target.weight == 0) {
        reader.report(node, "all weights are 0, so no request could go anywhere");
        return None;
    }
    Some(targets)
}

fn read_target(
    reader: &ManifestReader<'_>,
    outline: &ManifestOutline<'_>,
    node: &TomlNode,
    ports: TargetPorts<'_>,
) -> Option<RouteTarget> {
    match node.value {
        NodeValue::String(_) => read_endpoint(reader, outline, node, ports, defaults::ROUTE_WEIGHT),
        NodeValue::Table(_) => {
            let section = ManifestSection::open(reader, node, &TARGET_KEYS)?;
            let weight = section.get("weight").map_or(Some(defaults::ROUTE_WEIGHT), |node| {
                reader.integer(node, defaults::ROUTE_WEIGHT_RANGE)
            });
            let endpoint = section.require("service", TO_HELP)?;
            let target = read_endpoint(reader, outline, endpoint, ports, 0)?;
            Some(RouteTarget { weight: weight?, ..target })
        }
        _ => {
            let message = format!("must be a service or a table, found {}", node.kind());
            reader.report_help(node, message, TO_HELP);
            None
        }
    }
}

/// Reads `"service"` or `"service:port"`.
pub(super) fn read_endpoint(
    reader: &ManifestReader<'_>,
    outline: &ManifestOutline<'_>,
    node: &TomlNode,
    ports: TargetPorts<'_>,
    weight: u32,
) -> Option<RouteTarget> {
    let text = reader.string(node)?;
    let (name, port) = match text.split_once(':') {
        Some((name, port)) => (name, Some(port)),
        None => (text.as_str(), None),
    };
    let found = match outline.services.get(name) {
        Some(service) => find_port(service, port, ports),
        None => Err(outline.unknown_service(name)),
    };
    match found {
        Ok(port) => Some(RouteTarget { service: name.to_owned(), port, weight }),
        Err((message, help)) => {
            reader.report_help(node, message, help);
            None
        }
    }
}

/// Resolves a target's port name, which defaults to the first suitable port.
fn find_port(
    service: &OutlineService<'_>,
    port: Option<&str>,
    TargetPorts { protocols, preferred }: TargetPorts<'_>,
) -> Result<String, (String, String)> {
    let name = service.name;
    if service.kind == Kind::Task {
        let message = format!("{name:?} is a task, which takes no requests");
        return Err((message, "name a service".to_owned()));
    }
    let similar = |like: &Port| {
        let namesake = service.port(&like.name).ok().filter(|port| port.protocol == like.protocol);
        namesake.or_else(|| service.first_port(&[like.protocol]))
    };
    let port = match port {
        Some(port) => Some(service.port(port)?),
        None => preferred.and_then(similar).or_else(|| service.first_port(protocols)),
    };
    match port {
        Some(port) if protocols.contains(&port.protocol) => Ok(port.name.clone()),
        Some(port) => {
            let message = format!("port {:?} of service {name:?} speaks tcp", port.name);
            Err((message, "the gateway routes to http and grpc ports".to_owned()))
        }
        None if protocols == RELAYABLE => Err((
            format!("service {name:?} has no ports"),
            format!("add ports to [service.{name}]"),
        )),
        None => {
            let message = format!("service {name:?} has no http or grpc port");
            let help = format!("give it one: ports = {{ http = \"auto\" }} in [service.{name}]");
            Err((message, help))
        }
    }
}

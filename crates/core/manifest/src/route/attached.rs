//! Reads a route's `for`, which attaches it to the calls at a service's own address.

use synod_spec::{Protocol, Route, RouteAction, RouteTarget, ServicePort};
use synod_toml::TomlNode;

use super::targets::{ROUTABLE, TargetPorts, read_endpoint};
use crate::defaults;
use crate::outline::ManifestOutline;
use crate::reader::{ManifestReader, one_or_many};

/// Reads `for`, and reports the keys that exclude it. `route` includes its shared policies.
pub(super) fn read_attachment(
    reader: &ManifestReader<'_>,
    outline: &ManifestOutline<'_>,
    route: &TomlNode,
    name: &str,
) -> Option<ServicePort> {
    let mut is_valid = true;
    for entry in route.entries() {
        let help = match entry.key.as_str() {
            "allow" | "auth" | "deny" => "to restrict callers, use mesh = true and [allow]",
            "host" | "tcp" | "tls" => "callers keep using the service's address; remove this key",
            "aggregate" | "compress" | "cors" | "redirect" => "move it to a route without `for`",
            _ => continue,
        };
        let message = format!("applies only to the gateway's routes, and route {name:?} has `for`");
        reader.report_at(&entry.key_span, &entry.node.path, message, Some(help.to_owned()));
        is_valid = false;
    }
    let ports = TargetPorts { protocols: &ROUTABLE, preferred: None };
    let RouteTarget { service, port, .. } =
        read_endpoint(reader, outline, route.get("for")?, ports, 0)?;
    is_valid.then_some(ServicePort { service, port })
}

/// Returns the ports for a `to` that names only services: the one named like the attached port, or
/// else the first with its protocol.
pub(super) fn target_ports<'a>(
    outline: &'a ManifestOutline<'_>,
    attached: &ServicePort,
) -> TargetPorts<'a> {
    let preferred = outline.services[attached.service.as_str()].port(&attached.port).ok();
    TargetPorts { protocols: &ROUTABLE, preferred }
}

/// Makes the attached port the target of a route without an action, and otherwise checks that the
/// targets speak its protocol.
pub(super) fn complete_targets(
    reader: &ManifestReader<'_>,
    outline: &ManifestOutline<'_>,
    route: &mut Route,
    node: &TomlNode,
) {
    let Some(ServicePort { service, port }) = route.attached_to.clone() else { return };
    let Some(to) = node.get("to") else {
        if route.action == RouteAction::Forward {
            route.to = vec![RouteTarget { service, port, weight: defaults::ROUTE_WEIGHT }];
        }
        return;
    };
    let is_grpc = |service: &str, port: &str| {
        outline.services[service].port(port).is_ok_and(|port| port.protocol == Protocol::Grpc)
    };
    for (target, node) in route.to.iter().zip(one_or_many(to)) {
        if is_grpc(&target.service, &target.port) != is_grpc(&service, &port) {
            let RouteTarget { service: other, port: other_port, .. } = target;
            let message =
                format!("\"{other}:{other_port}\" and \"{service}:{port}\" differ in protocol");
            reader.report_help(node, message, "name a port with the protocol of the one in `for`");
        }
    }
}

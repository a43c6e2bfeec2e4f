//! Reads `service.update`, the order in which an instance is replaced.
//!
//! Starting the new instance first avoids downtime, but is safe only if the two share nothing
//! except requests from the gateway. Background workers, and services with files or a fixed port,
//! are not meant to run twice.

use synod_spec::{Kind, Service, UpdateOrder};
use synod_text::did_you_mean;
use synod_toml::TomlNode;

use crate::defaults;
use crate::reader::ManifestReader;
use crate::section::{ManifestSection, SectionKeys};

use rollout::read_rollout;
pub(crate) use rollout::takes_requests;

mod rollout;

pub(crate) const UPDATE_KEYS: SectionKeys = SectionKeys::new(&[
    "blue_green",
    "canary",
    "deadline",
    "gate",
    "hold",
    "order",
    "parallel",
    "promote",
]);

/// Reads `update` into `service`, whose other fields are already set.
pub(crate) fn read_update(reader: &ManifestReader<'_>, node: &TomlNode, service: &mut Service) {
    let Some(section) = ManifestSection::open(reader, node, &UPDATE_KEYS) else { return };
    service.update_order = section.get("order").and_then(|node| read_order(reader, node, service));
    service.update_parallel =
        section.integer("parallel", defaults::INSTANCES_RANGE).filter(|count| *count > 1);
    service.rollout = read_rollout(reader, &section, service);
}

/// Returns the update order, unless it is the default for `service`.
fn read_order(
    reader: &ManifestReader<'_>,
    node: &TomlNode,
    service: &Service,
) -> Option<UpdateOrder> {
    let text = reader.string(node)?;
    let order = match text.as_str() {
        "start-first" => UpdateOrder::StartFirst,
        "stop-first" => UpdateOrder::StopFirst,
        _ => {
            let suggestion = did_you_mean(&text, ["start-first", "stop-first"]);
            reader.report_help(node, format!("unknown order {text:?}{suggestion}"), ORDER_HELP);
            return None;
        }
    };
    if order == UpdateOrder::StartFirst
        && let Some((reason, remedy)) = start_first_conflict(service)
    {
        reader.report_help(node, format!("\"start-first\" cannot work: {reason}"), remedy);
        return None;
    }
    Some(order).filter(|order| *order != service.default_update_order())
}

const ORDER_HELP: &str = "\"start-first\" replaces an instance when the new one is ready, \
    \"stop-first\" before the new one starts";

/// Returns the reason that two instances cannot overlap in one slot, and a hint.
fn start_first_conflict(service: &Service) -> Option<(String, &'static str)> {
    if service.kind == Kind::Task {
        return Some(("a task never runs twice at once".to_owned(), "remove update"));
    }
    if service.singleton {
        return Some(("a singleton never runs twice at once".to_owned(), "write \"stop-first\""));
    }
    if service.data.is_some() {
        let reason = "the old instance owns the data directory until it exits";
        return Some((reason.to_owned(), "write \"stop-first\""));
    }
    if service.owns_volume() {
        let reason = "the old instance owns its volumes until it exits";
        return Some((reason.to_owned(), "write \"stop-first\""));
    }
    let number = service.fixed_host_ports().next()?;
    let reason = format!("the old instance holds port {number} until it exits");
    Some((reason, "write \"stop-first\", or \"auto\" for the port"))
}

//! `service.update`: which of two instances goes first when one replaces the other.
//!
//! Two at once serve without a gap, and are safe only where nothing is shared but requests that the
//! gateway spreads over both. What works on its own, or on files, or at a port that others know,
//! is not meant to run twice.

use synod_spec::{Kind, Service, UpdateOrder};
use synod_text::did_you_mean;
use synod_toml::TomlNode;

use crate::reference::ServiceScope;
use crate::section::{ManifestSection, SectionKeys};

pub(crate) const UPDATE_KEYS: SectionKeys = SectionKeys { supported: &["order"], planned: &[] };

/// Reads the order that `service` is to have, if it is another than it has by itself.
pub(crate) fn read_update(
    scope: ServiceScope<'_>,
    node: &TomlNode,
    service: &Service,
) -> Option<Option<UpdateOrder>> {
    let reader = scope.reader;
    let Some(node) = ManifestSection::open(reader, node, &UPDATE_KEYS)?.get("order") else {
        return Some(None);
    };
    let text = reader.string(node)?;
    let order = match text.as_str() {
        "start-first" => UpdateOrder::StartFirst,
        "stop-first" => UpdateOrder::StopFirst,
        _ => {
            let suggestion = did_you_mean(&text, ["start-first", "stop-first"]);
            reader.report_help(node, format!("there is no order {text:?}{suggestion}"), ORDER_HELP);
            return None;
        }
    };
    if order == UpdateOrder::StartFirst
        && let Some((reason, remedy)) = start_first_conflict(service)
    {
        reader.report_help(node, format!("\"start-first\" cannot work: {reason}"), remedy);
        return None;
    }
    Some(Some(order).filter(|order| *order != service.default_update_order()))
}

const ORDER_HELP: &str = "\"start-first\" replaces an instance when the new one is ready, \
    \"stop-first\" before the new one starts";

/// What makes it impossible that two instances run in one slot, and what to do about it.
fn start_first_conflict(service: &Service) -> Option<(String, &'static str)> {
    if service.kind == Kind::Task {
        return Some(("a task never runs twice at once".to_owned(), "leave update out"));
    }
    if service.data.is_some() {
        let reason = "the old instance owns the directory of data until it has ended";
        return Some((reason.to_owned(), "write \"stop-first\""));
    }
    let number = service.ports.iter().find_map(|port| port.number)?;
    let reason = format!("the old instance has port {number} until it has ended");
    Some((reason, "write \"stop-first\", or \"auto\" for the port"))
}

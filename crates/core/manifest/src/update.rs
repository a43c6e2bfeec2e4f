//! `service.update`: which of two instances goes first when one replaces the other.
//!
//! Two at once serve without a gap, and are safe only where nothing is shared but requests that the
//! gateway spreads over both. What works on its own, or on files, or at a port that others know,
//! is not meant to run twice.

use synod_spec::{Kind, Service, UpdateOrder};
use synod_text::did_you_mean;
use synod_toml::Node;

use crate::reference::Scope;
use crate::section::{Keys, Section};

pub(crate) const UPDATE_KEYS: Keys = Keys { now: &["order"], later: &[] };

/// Reads the order that `service` is to have, if it is another than it has by itself.
pub(crate) fn read_update(
    scope: Scope<'_>,
    node: &Node,
    service: &Service,
) -> Option<Option<UpdateOrder>> {
    let reader = scope.reader;
    let Some(node) = Section::open(reader, node, &UPDATE_KEYS)?.get("order") else {
        return Some(None);
    };
    let text = reader.string(node)?;
    let order = match text.as_str() {
        "start-first" => UpdateOrder::StartFirst,
        "stop-first" => UpdateOrder::StopFirst,
        _ => {
            let near = did_you_mean(&text, ["start-first", "stop-first"]);
            reader.report_help(node, format!("there is no order {text:?}{near}"), ORDERS);
            return None;
        }
    };
    if order == UpdateOrder::StartFirst
        && let Some((trouble, remedy)) = why_never_twice(service)
    {
        reader.report_help(node, format!("\"start-first\" cannot work: {trouble}"), remedy);
        return None;
    }
    Some(Some(order).filter(|order| *order != service.default_update_order()))
}

const ORDERS: &str = "\"start-first\" replaces an instance when the new one is ready, \
    \"stop-first\" before the new one starts";

/// What makes it impossible that two instances run in one slot, and what to do about it.
fn why_never_twice(service: &Service) -> Option<(String, &'static str)> {
    if service.kind == Kind::Task {
        return Some(("a task never runs twice at once".to_owned(), "leave update out"));
    }
    if service.data.is_some() {
        let trouble = "the old instance owns the directory of data until it has ended";
        return Some((trouble.to_owned(), "write \"stop-first\""));
    }
    let number = service.ports.iter().find_map(|port| port.number)?;
    let trouble = format!("the old instance has port {number} until it has ended");
    Some((trouble, "write \"stop-first\", or \"auto\" for the port"))
}

//! Keys and values of agents and check definitions. Node names are lowercased.

use serde::Serialize;
use serde::de::DeserializeOwned;
pub(crate) use synod_catalog::keys::check_definition as definition;
use synod_controller::FIRST_FORMAT;
use synod_store::KeyValue;

pub(crate) const AGENTS: &str = "agents/";
pub(crate) const DEFINITIONS: &str = "checks/";

pub(crate) fn agent(node: &str) -> String {
    format!("{AGENTS}{}", node.to_ascii_lowercase())
}

/// Returns the node and the check id.
pub(crate) fn parse_definition(key: &[u8]) -> Option<(&str, &str)> {
    str::from_utf8(key).ok()?.strip_prefix(DEFINITIONS)?.split_once('\0')
}

/// Returns whether the agent of the worker `node` needs to write `key`.
#[must_use]
pub fn worker_may_write(node: &str, key: &[u8]) -> bool {
    key == agent(node).as_bytes()
        || key.starts_with(definition(node, "").as_bytes())
        || synod_catalog::keys::is_written_by_node(node, key)
}

pub(crate) fn encode(value: &impl Serialize) -> Vec<u8> {
    synod_controller::encode(FIRST_FORMAT, value).expect("the records have no maps")
}

pub(crate) fn decode<T: DeserializeOwned>(kv: &KeyValue) -> Option<T> {
    synod_controller::decode(FIRST_FORMAT, &kv.value)
        .inspect_err(|error| tracing::warn!(key = ?kv.key.to_text_lossy(), %error, "ignoring unreadable record"))
        .ok()
}

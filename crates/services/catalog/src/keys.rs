//! The catalog's key layout. Node names are lowercased, and a NUL byte separates them from ids.

use std::borrow::Cow;

pub const PREFIX: &str = "catalog/";
/// Written by every change, so that a reader can find the revision of the newest one.
pub(crate) const HEAD: &str = "catalog/head";
/// Its revision is the lower bound of all indexes.
pub(crate) const FLOOR: &str = "catalog/floor";
pub(crate) const TOMBSTONES: &str = "catalog/tombstones/";
pub(crate) const NODES: &str = "catalog/nodes/";
pub(crate) const SERVICES: &str = "catalog/services/";
pub(crate) const CHECKS: &str = "catalog/checks/";

#[must_use]
pub fn node(node: &str) -> String {
    format!("{NODES}{}", lowercase(node))
}

#[must_use]
pub fn service(node: &str, id: &str) -> String {
    format!("{SERVICES}{}\0{id}", lowercase(node))
}

#[must_use]
pub fn check(node: &str, id: &str) -> String {
    format!("{CHECKS}{}\0{id}", lowercase(node))
}

/// Returns the key at which an agent stores how to run a check. It is deleted with the check.
#[must_use]
pub fn check_definition(node: &str, id: &str) -> String {
    format!("checks/{}\0{id}", lowercase(node))
}

/// Returns the key that is written when an existing service gains a check. A change that depends on
/// the service's set of checks compares it.
pub(crate) fn guard(node: &str, service_id: &str) -> String {
    format!("catalog/guards/{}\0{service_id}", lowercase(node))
}

/// Returns whether registering the node `name`, or changing its services and checks, may write `key`.
#[must_use]
pub fn is_written_by_node(name: &str, key: &[u8]) -> bool {
    let prefixes = [service(name, ""), check(name, ""), guard(name, ""), TOMBSTONES.into()];
    key == HEAD.as_bytes()
        || key == node(name).as_bytes()
        || prefixes.iter().any(|prefix| key.starts_with(prefix.as_bytes()))
}

pub(crate) fn lowercase(name: &str) -> Cow<'_, str> {
    if name.bytes().any(|byte| byte.is_ascii_uppercase()) {
        name.to_ascii_lowercase().into()
    } else {
        name.into()
    }
}

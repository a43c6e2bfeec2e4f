//! Merges `[policy.<name>]` tables into the routes that name them.
//!
//! A policy may be incomplete, so its values are read only as part of a route. Merged values keep
//! their positions, and a problem is reported where the value is written.

use synod_toml::{NodeValue, TomlEntry, TomlNode};

use super::auth::JWT_KEY_SOURCES;
use crate::name::check_name;
use crate::outline::{ManifestOutline, check_declared};
use crate::reader::{ManifestReader, one_or_many};
use crate::section::{ManifestSection, SectionKeys, remove_alternatives};

const POLICY_KEYS: SectionKeys = SectionKeys::new(&[
    "allow",
    "auth",
    "balance",
    "breaker",
    "compress",
    "concurrency",
    "cors",
    "deadline",
    "deny",
    "max_body",
    "rate",
    "request_headers",
    "response_headers",
    "retry",
]);

/// Checks a policy's name and keys, and returns its table without unknown keys.
pub(crate) fn check_shared_policy(reader: &ManifestReader<'_>, entry: &TomlEntry) -> TomlNode {
    check_name(reader, entry, "policy");
    ManifestSection::open(reader, &entry.node, &POLICY_KEYS);
    let mut entries = entry.node.entries().to_vec();
    entries.retain(|entry| POLICY_KEYS.supported.contains(&entry.key.as_str()));
    TomlNode::detached(entry.node.path.clone(), NodeValue::Table(entries))
}

/// Returns `route` merged over its policies, and their names. Returns `None` if it names none.
pub(crate) fn merge_policies(
    reader: &ManifestReader<'_>,
    outline: &ManifestOutline<'_>,
    route: &TomlNode,
) -> Option<(TomlNode, Vec<String>)> {
    let nodes = one_or_many(route.get("policy")?);
    let mut merged = TomlNode { value: NodeValue::Table(Vec::new()), ..route.clone() };
    let mut names = Vec::new();
    for node in nodes {
        let Some(name) = reader.string(node).filter(|name| !names.contains(name)) else { continue };
        if let Err((message, _)) = check_declared("policy", &name, outline.policies.keys().copied())
        {
            reader.report_help(node, message, "declare it in a [policy.NAME] table");
            continue;
        }
        let policy = &outline.policies[name.as_str()];
        if let Some((first, second)) = find_overlap(&merged, policy, Some(route)) {
            let message = format!("{} would replace {}", second.path, first.path);
            reader.report_help(node, message, "remove one of them, or set the key in the route");
        }
        merged.merge(policy);
        names.push(name);
    }
    remove_replaced_jwt_keys(&mut merged, route);
    merged.merge(route);
    Some((merged, names))
}

/// Lets `overlay` switch between `auth.jwt.jwks` and `auth.jwt.secret`.
pub(crate) fn remove_replaced_jwt_keys(base: &mut TomlNode, overlay: &TomlNode) {
    remove_alternatives(base, overlay, &["auth", "jwt"], &JWT_KEY_SOURCES);
}

/// Finds a value that two policies set and the route does not. Keeping either one would silently
/// drop the other's restriction.
fn find_overlap<'n>(
    first: &'n TomlNode,
    second: &'n TomlNode,
    route: Option<&TomlNode>,
) -> Option<(&'n TomlNode, &'n TomlNode)> {
    if route.is_some_and(|route| !route.is_table()) {
        return None;
    }
    if !first.is_table() || !second.is_table() {
        return route.is_none().then_some((first, second));
    }
    second.entries().iter().find_map(|TomlEntry { key, node, .. }| {
        find_overlap(first.get(key)?, node, route.and_then(|route| route.get(key)))
    })
}

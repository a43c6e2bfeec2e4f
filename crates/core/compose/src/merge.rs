//! Merges trees in long syntax, for override files, `include` and `extends` (Compose specification,
//! "Merge and override").

use std::collections::BTreeMap;

use crate::node::{ComposeNode, MergeTag, NodeValue};

/// Merges `over` into `base`, which is the value of `key`. Keeps the tags of `over`, because a
/// service's `!reset` applies both to the service that it extends and to earlier files.
pub(crate) fn merge(base: &mut ComposeNode, over: ComposeNode, key: &str) {
    let is_command = ["command", "entrypoint", "test"].contains(&key) && base.entries().is_empty();
    if over.tag.is_some() || is_command {
        *base = over;
        return;
    }
    match (&mut base.value, over.value) {
        (_, NodeValue::Null) => {}
        (NodeValue::List(items), NodeValue::List(added)) => {
            items.extend(added);
            deduplicate(items, key);
        }
        (NodeValue::Map(_), NodeValue::Map(entries)) => {
            // A variable without a value replaces one with a value.
            let has_variables = ["args", "environment"].contains(&key);
            for (name, node) in entries {
                match base.entry_mut(&name).filter(|old| !has_variables || old.text().is_none()) {
                    Some(old) => merge(old, node, &name),
                    None => base.set(&name, node),
                }
            }
        }
        (_, value) => *base = ComposeNode { value, ..over },
    }
}

/// Removes the nodes with `!reset`, and the tags of all others.
pub(crate) fn apply_tags(node: &mut ComposeNode) {
    let keep = |child: &mut ComposeNode| {
        let is_kept = child.tag != Some(MergeTag::Reset);
        apply_tags(child);
        is_kept
    };
    node.tag = None;
    match &mut node.value {
        NodeValue::List(items) => items.retain_mut(keep),
        NodeValue::Map(entries) => entries.retain_mut(|(_, child)| keep(child)),
        NodeValue::Null | NodeValue::Text(_) => {}
    }
}

/// Replaces each item of the list `key` with the last one that has the same identity.
pub(crate) fn deduplicate(items: &mut Vec<ComposeNode>, key: &str) {
    let mut indexes = BTreeMap::new();
    for item in std::mem::take(items) {
        let index = *indexes.entry(identity(&item, key)).or_insert(items.len());
        match items.get_mut(index) {
            Some(old) => *old = item,
            None => items.push(item),
        }
    }
}

fn identity(item: &ComposeNode, key: &str) -> Vec<String> {
    let fields = |names: &[&str]| names.iter().filter_map(|name| item.get(name)).collect();
    let scalars = match key {
        _ if item.text().is_some() => vec![item],
        "configs" | "secrets" | "volumes" => fields(&["target"]),
        "env_file" => fields(&["path"]),
        "ports" => fields(&["host_ip", "published", "target", "protocol"]),
        _ => item.scalars(),
    };
    scalars.into_iter().filter_map(ComposeNode::text).map(str::to_owned).collect()
}

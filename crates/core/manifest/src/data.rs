//! `service.data`: the directory that an instance owns.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use synod_spec::{Kind, Service, Template, TemplateSegment, resolve_path};
use synod_toml::{NodeValue, TomlEntry, TomlNode};

use crate::reader::ManifestReader;
use crate::reference::ServiceScope;

/// Reads `data` as an absolute path, and checks that each instance gets its own directory.
pub(crate) fn read_data(
    scope: ServiceScope<'_>,
    node: &TomlNode,
    base: &Path,
    instances: u32,
) -> Option<Template> {
    let reader = scope.reader;
    let NodeValue::String(text) = &node.value else {
        reader.report(node, format!("must be a string, found {}", node.kind()));
        return None;
    };
    let path = scope.template(node, text)?;
    if path.segments.is_empty() {
        reader.report_help(node, "is empty", "name a directory: data = \"data\"");
        return None;
    }
    let is_allowed = |part: &TemplateSegment| {
        matches!(part, TemplateSegment::InstanceSlot | TemplateSegment::Literal(_))
    };
    if let Some(other) = path.segments.iter().find(|part| !is_allowed(part)) {
        let help = "a directory outlives instances and addresses: only ${vars.NAME}, \
                    ${daemon.dir} and ${instance.slot} can be used here";
        reader.report_help(node, format!("{other} cannot be used here"), help);
        return None;
    }
    let path = map_path(&path, |path| resolve_path(base, path));
    if instances > 1 && !path.segments.contains(&TemplateSegment::InstanceSlot) {
        let help = format!("give each instance its own: data = \"{text}/${{instance.slot}}\"");
        reader.report_help(
            node,
            format!("{instances} instances cannot share one data directory"),
            help,
        );
        return None;
    }
    Some(path)
}

/// Applies `change` to a path template whose only reference is `${instance.slot}`.
pub(crate) fn map_path(path: &Template, change: impl FnOnce(&str) -> PathBuf) -> Template {
    // A placeholder for the slot. Manifest strings never contain NUL.
    const SLOT: &str = "\0";
    let text = |part: &TemplateSegment| match part {
        TemplateSegment::Literal(text) => text.clone(),
        _ => SLOT.to_owned(),
    };
    let changed = change(&path.segments.iter().map(text).collect::<String>());
    let mut mapped = Template::default();
    for (index, text) in changed.to_string_lossy().split(SLOT).enumerate() {
        if index > 0 {
            mapped.segments.push(TemplateSegment::InstanceSlot);
        }
        mapped.push_literal(text);
    }
    mapped
}

/// Reports services whose data directories are equal or nested. Tasks are exempt, because a task
/// may prepare the directory of a service that needs it.
pub(crate) fn check_data_dirs_disjoint(
    reader: &ManifestReader<'_>,
    entries: &[TomlEntry],
    services: &BTreeMap<String, Service>,
) {
    let mut owners: BTreeMap<PathBuf, &str> = BTreeMap::new();
    let long_running = || services.values().filter(|service| service.kind == Kind::Service);
    for service in long_running() {
        for directory in service.directories() {
            owners.entry(directory).or_insert(&service.name);
        }
    }
    for service in long_running() {
        let overlaps = service.directories().find_map(|directory| {
            let mut ancestor_owners = directory.ancestors().filter_map(|path| owners.get(path));
            ancestor_owners.find(|owner| **owner != service.name).copied()
        });
        let Some(other) = overlaps else { continue };
        let entry = entries.iter().find(|entry| entry.key == service.name);
        let node = entry.and_then(|entry| entry.node.get("data"));
        let message = format!("service {other:?} already owns this directory or a parent of it");
        let help = "give each service a directory of its own";
        reader.report_help(node.expect("the service has a directory"), message, help);
    }
}

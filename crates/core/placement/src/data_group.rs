//! Finds the slots that share data, and therefore a node.

use std::collections::BTreeSet;

use synod_spec::{MountSource, Service};

/// Returns the slots among `services` that must be on the same node as `slot` of `service`,
/// including that slot. They share a directory or a named volume, directly or through other slots.
#[must_use]
pub fn data_group<'a>(
    services: &[&'a Service],
    service: &'a Service,
    slot: u32,
) -> BTreeSet<(&'a str, u32)> {
    let mut group = BTreeSet::from([(service.name.as_str(), slot)]);
    let mut stack = vec![(service, slot)];
    while let Some((service, slot)) = stack.pop() {
        for other in services {
            for shared in shared_slots(service, slot, other) {
                if group.insert((&other.name, shared)) {
                    stack.push((other, shared));
                }
            }
        }
    }
    group
}

/// Returns the slots of `other` that use data of `slot` of `service`.
fn shared_slots(service: &Service, slot: u32, other: &Service) -> Vec<u32> {
    // A daemon uses the directories and volumes of each node that it runs on.
    if service.place.per_node || other.place.per_node {
        return Vec::new();
    }
    if volumes(service).any(|name| volumes(other).any(|other| other == name)) {
        return (0..other.instances).collect();
    }
    // The manifest lets only tasks share the directory of another service.
    let may_share = service.name != other.name && (service.can_finish() || other.can_finish());
    let Some(own) = may_share.then(|| service.data_dir(slot)).flatten() else { return Vec::new() };
    (0..).zip(other.directories()).filter(|(_, dir)| *dir == own).map(|(slot, _)| slot).collect()
}

fn volumes(service: &Service) -> impl Iterator<Item = &str> {
    service.mounts().iter().filter_map(|mount| match &mount.source {
        MountSource::Volume { name, .. } => Some(name.as_str()),
        _ => None,
    })
}

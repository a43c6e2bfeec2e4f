//! The control loop's copy of the node records and data bindings.

use std::collections::BTreeMap;

use synod_controller::VersionedRecord;
use synod_nodes::NodeRecord;
use synod_placement::SlotBindings;
use synod_store::{EventKind, KeyValue, Revision};

use crate::{DataBinding, DataSlot};

/// The node of an unreadable binding. No node has this name, so the slot is never placed.
const UNREADABLE: &str = "(unreadable)";

/// The jobs that a change may affect.
pub(super) enum Affected {
    All,
    App(String),
}

#[derive(Default)]
pub(super) struct ClusterRecords {
    /// `None` for a record that cannot be read.
    pub(super) nodes: BTreeMap<String, Option<NodeRecord>>,
    /// The node of each slot, and the revision that bound it.
    bindings: BTreeMap<DataSlot, (String, Revision)>,
}

impl ClusterRecords {
    pub(super) fn is_cluster(&self) -> bool {
        !self.nodes.is_empty()
    }

    /// Applies a change. Returns `None` if the key is neither a node record nor a binding.
    pub(super) fn on_change(&mut self, kind: EventKind, kv: &KeyValue) -> Option<Affected> {
        let key = std::str::from_utf8(&kv.key).ok()?;
        if let Some(name) = NodeRecord::parse_key(key) {
            match kind {
                EventKind::Delete => self.nodes.remove(&name),
                EventKind::Put => self.nodes.insert(name, decode(kv)),
            };
            return Some(Affected::All);
        }
        let slot = DataBinding::parse_key(key)?;
        match kind {
            EventKind::Delete => self.bindings.remove(&slot),
            EventKind::Put => {
                let node = decode::<DataBinding>(kv).map_or(UNREADABLE.into(), |found| found.node);
                self.bindings.insert(slot.clone(), (node, kv.mod_revision))
            }
        };
        Some(Affected::App(slot.app))
    }

    pub(super) fn bindings(&self, app: &str) -> SlotBindings<'_> {
        let first = DataSlot { app: app.to_owned(), service: String::new(), slot: 0 };
        let of_app = self.bindings.range(first..).take_while(|(key, _)| key.app == app);
        of_app.map(|(key, (node, _))| ((&*key.service, key.slot), node.as_str())).collect()
    }

    /// Returns the revision of a slot's binding, if it has one.
    pub(super) fn bound_at(&self, app: &str, service: &str, slot: u32) -> Option<Revision> {
        let key = DataSlot { app: app.to_owned(), service: service.to_owned(), slot };
        self.bindings.get(&key).map(|(_, revision)| *revision)
    }
}

fn decode<T: VersionedRecord>(kv: &KeyValue) -> Option<T> {
    let decoded = T::from_key_value(kv).map(|(_, value)| value);
    decoded.inspect_err(|error| tracing::error!(%error, "failed to decode a record")).ok()
}

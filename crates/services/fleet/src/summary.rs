//! A node as the admin API returns it.

use std::collections::BTreeMap;
use std::fmt;

use serde::{Deserialize, Serialize};
use synod_jobs::DataSlot;
use synod_nodes::{NodeRecord, Scheduling};
use synod_placement::{Desired, Node, ObservedInstance};

use crate::state::FleetState;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct NodeSummary {
    #[serde(flatten)]
    pub record: NodeRecord,
    /// Whether the node renews its lease. Otherwise its version and capacity are unknown.
    pub live: bool,
    pub version: Option<String>,
    pub architecture: Option<String>,
    pub cpu_millis: Option<u64>,
    pub memory_bytes: Option<u64>,
    pub reserved_cpu_millis: u64,
    pub reserved_memory_bytes: u64,
    /// The instances that have not exited.
    pub instances: Vec<NodeInstance>,
    /// The slots whose data is on the node, including those of apps that are down.
    pub data: Vec<BoundSlot>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct NodeInstance {
    pub app: String,
    pub service: String,
    pub id: String,
    pub ready: bool,
    /// Whether a drain leaves the instance here, because it needs the node's files.
    pub stays: bool,
    /// The reasons for which its replacement has not started.
    pub blocked_by: Vec<String>,
}

/// A slot, and the node that has its data.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct BoundSlot {
    pub app: String,
    pub service: String,
    pub slot: u32,
    pub node: String,
}

impl BoundSlot {
    pub(crate) fn new(slot: &DataSlot, node: &str) -> Self {
        let DataSlot { app, service, slot } = slot.clone();
        Self { app, service, slot, node: node.to_owned() }
    }
}

impl fmt::Display for BoundSlot {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{} slot {}", self.app, self.service, self.slot)
    }
}

impl NodeSummary {
    /// Returns `ready`, `cordoned`, `draining`, `drained` or `lost`.
    #[must_use]
    pub fn state(&self) -> &'static str {
        match self.record.scheduling {
            _ if !self.live => "lost",
            Scheduling::Active => "ready",
            Scheduling::Cordoned => "cordoned",
            Scheduling::Draining if self.instances.iter().all(|it| it.stays) => "drained",
            Scheduling::Draining => "draining",
        }
    }
}

impl FleetState {
    pub(crate) fn bound_slots(&self) -> impl Iterator<Item = BoundSlot> {
        self.bindings.iter().map(|(slot, binding)| BoundSlot::new(slot, &binding.node))
    }

    pub(crate) fn summaries(&self) -> BTreeMap<&str, NodeSummary> {
        let records = self.records.iter();
        let mut nodes: BTreeMap<_, _> =
            records.map(|(name, record)| (name.as_str(), self.empty_summary(record))).collect();
        let (held, placed): (Vec<_>, Vec<_>) =
            self.instances().partition(|observed| observed.instance.desired == Desired::Hold);
        let held = held.iter().map(|observed| observed.instance);
        let held: BTreeMap<_, _> =
            held.map(|it| ((&it.app, &it.service, it.slot), &it.wait_reasons)).collect();
        for observed @ ObservedInstance { instance, .. } in placed {
            let node = instance.node.as_deref().and_then(|name| nodes.get_mut(name));
            let Some(node) = node else { continue };
            if let Some(reservation) = &instance.reservation {
                node.reserved_cpu_millis += reservation.cpu_millis;
                node.reserved_memory_bytes += reservation.memory;
            }
            let stays = self.job(&instance.app, &instance.service).is_some_and(|job| {
                !job.spec.place.per_node && (job.environment.is_some() || job.spec.has_local_data())
            });
            let blocked_by = held.get(&(&instance.app, &instance.service, instance.slot));
            node.instances.push(NodeInstance {
                app: instance.app.clone(),
                service: instance.service.clone(),
                id: instance.id.clone(),
                ready: node.live && observed.is_ready(),
                stays,
                blocked_by: blocked_by.map(|reasons| reasons.to_vec()).unwrap_or_default(),
            });
        }
        for slot in self.bound_slots() {
            if let Some(node) = nodes.get_mut(slot.node.as_str()) {
                node.data.push(slot);
            }
        }
        nodes
    }

    fn empty_summary(&self, record: &NodeRecord) -> NodeSummary {
        let live = self.live.get(&record.name);
        let text = |attribute: &str| live?.attributes.get(attribute).cloned();
        NodeSummary {
            record: record.clone(),
            live: live.is_some(),
            version: text(Node::VERSION),
            architecture: text(Node::ARCHITECTURE),
            cpu_millis: live.and_then(|node| node.number(Node::CPU_MILLIS)),
            memory_bytes: live.and_then(|node| node.number(Node::MEMORY_BYTES)),
            reserved_cpu_millis: 0,
            reserved_memory_bytes: 0,
            instances: Vec::new(),
            data: Vec::new(),
        }
    }
}

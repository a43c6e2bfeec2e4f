//! Placement in a cluster: the nodes with their labels, size and load.

mod daemon;
mod home;
mod liveness;
mod placer;
mod view;

use std::collections::BTreeMap;

pub use home::SlotBindings;
pub use liveness::{AbsentNode, LossTracker, Presence};
pub use placer::{Demand, Placer, Rejection, Unplaced};
pub use view::ClusterView;

use crate::Reservation;

/// An amount of each resource that instances occupy.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Capacity {
    pub instances: u64,
    pub cpu_millis: u64,
    pub memory: u64,
}

/// A node that has joined the cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ClusterNode {
    pub name: String,
    pub presence: Presence,
    pub is_cordoned: bool,
    pub is_draining: bool,
    pub labels: BTreeMap<String, String>,
    /// `None` while the node is absent.
    pub architecture: Option<String>,
    pub capacity: Capacity,
    pub lacks_mesh_support: bool,
}

/// The instances on a node that have not exited.
#[derive(Clone, Debug, Default)]
struct NodeUsage {
    used: Capacity,
    ports: Vec<u16>,
    /// The room that is kept for instances that can run only on this node.
    earmarked: Reservation,
    /// The number of instances that a drain moves.
    movable: u32,
}

/// The nodes of a cluster and their load.
#[derive(Clone, Debug)]
pub struct Cluster {
    /// Sorted by name. `usage` and `classes` have the same order.
    nodes: Vec<ClusterNode>,
    usage: Vec<NodeUsage>,
    /// The class of each node. Nodes of one class have the same labels and architecture, so a
    /// service's constraints are evaluated once per class.
    classes: Vec<usize>,
    /// The index of one node of each class.
    class_examples: Vec<usize>,
}

impl Cluster {
    /// Creates a cluster without instances.
    #[must_use]
    pub fn new(mut nodes: Vec<ClusterNode>) -> Self {
        nodes.sort_by(|a, b| a.name.cmp(&b.name));
        let (mut known, mut classes, mut class_examples) =
            (BTreeMap::new(), Vec::new(), Vec::new());
        for (index, node) in nodes.iter().enumerate() {
            classes.push(*known.entry((&node.labels, &node.architecture)).or_insert_with(|| {
                class_examples.push(index);
                class_examples.len() - 1
            }));
        }
        Self { usage: vec![NodeUsage::default(); nodes.len()], nodes, classes, class_examples }
    }

    #[must_use]
    pub fn node(&self, name: &str) -> Option<&ClusterNode> {
        self.index(name).map(|index| &self.nodes[index])
    }

    /// Counts an instance on the node, unless the node was removed.
    pub fn reserve(&mut self, node: &str, reservation: &Reservation, is_movable: bool) {
        let Some(index) = self.index(node) else { return };
        let NodeUsage { used, ports, movable, .. } = &mut self.usage[index];
        used.instances += 1;
        used.cpu_millis = used.cpu_millis.saturating_add(reservation.cpu_millis);
        used.memory = used.memory.saturating_add(reservation.memory);
        ports.extend(&reservation.ports);
        *movable += u32::from(is_movable);
    }

    /// Keeps room for an instance that can run only on `node`, so that movable instances do not take
    /// it during a restart. Does nothing if the instance could not start there.
    pub fn earmark(&mut self, node: &str, demand: &Demand) {
        let fits = Placer::new(self, demand, &[]).place_on(node).is_ok();
        let Some(index) = self.index(node).filter(|_| fits) else { return };
        self.usage[index].earmarked.add(&demand.reservation);
    }

    /// Reverses the resources and ports of [`Self::reserve`].
    pub(crate) fn release(&mut self, node: &str, reservation: &Reservation) {
        let Some(index) = self.index(node) else { return };
        let NodeUsage { used, ports, .. } = &mut self.usage[index];
        used.instances = used.instances.saturating_sub(1);
        used.cpu_millis = used.cpu_millis.saturating_sub(reservation.cpu_millis);
        used.memory = used.memory.saturating_sub(reservation.memory);
        ports.retain(|port| !reservation.ports.contains(port));
    }

    fn index(&self, name: &str) -> Option<usize> {
        self.nodes.binary_search_by(|node| node.name.as_str().cmp(name)).ok()
    }
}

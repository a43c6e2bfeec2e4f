//! Nodes and their load.

use std::collections::BTreeMap;

/// A machine that runs instances.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Node {
    pub name: String,
    /// Whether the node accepts new instances.
    pub eligible: bool,
    /// The maximum number of instances.
    pub capacity: u32,
    /// Self-reported attributes, such as the isolation level that the node enforces.
    pub attributes: BTreeMap<String, String>,
}

impl Node {
    /// The attribute that identifies a node's network namespace. Nodes with equal values share loopback addresses.
    pub const NETWORK: &str = "network";
    /// The attribute with the processor architecture as OCI spells it, such as `amd64`.
    pub const ARCHITECTURE: &str = "arch";
    /// The attribute with the number of cores, in thousandths.
    pub const CPU_MILLIS: &str = "cpu_millis";
    pub const MEMORY_BYTES: &str = "memory_bytes";
    /// The attribute with the release of the node's daemon.
    pub const VERSION: &str = "version";
    /// The attribute with the newest job format that the node reads.
    pub const JOB_FORMAT: &str = "job_format";
    /// The attribute with the reason why the node cannot run meshed instances. Absent if it can.
    pub const MESH_UNSUPPORTED: &str = "mesh_unsupported";

    /// Returns a numeric attribute.
    #[must_use]
    pub fn number(&self, attribute: &str) -> Option<u64> {
        self.attributes.get(attribute)?.parse().ok()
    }
}

/// A node and the instances placed on it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NodeLoad {
    pub node: Node,
    /// The number of instances that use capacity, by app and service.
    pub instances: BTreeMap<(String, String), u32>,
}

impl NodeLoad {
    #[must_use]
    pub fn new(node: Node) -> Self {
        Self { node, instances: BTreeMap::new() }
    }

    /// Returns the number of instances that use capacity.
    #[must_use]
    pub fn used(&self) -> u32 {
        self.instances.values().sum()
    }

    #[must_use]
    pub fn instance_count(&self, app: &str, service: &str) -> u32 {
        let key = (app.to_owned(), service.to_owned());
        self.instances.get(&key).copied().unwrap_or(0)
    }

    /// Counts one more instance of the service.
    pub fn add(&mut self, app: &str, service: &str) {
        *self.instances.entry((app.to_owned(), service.to_owned())).or_default() += 1;
    }
}

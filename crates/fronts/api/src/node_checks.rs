//! The measurements behind the checks of a cluster's nodes.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

/// A sentence about each node that did not respond, by name.
pub type MissingNodes = BTreeMap<String, String>;

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct NodeChecks {
    pub nodes: BTreeMap<String, NodeFacts>,
    pub missing: MissingNodes,
}

/// A node's report on itself.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct NodeFacts {
    pub version: String,
    pub now_ms: u64,
    /// The node's clock minus the asking server's, reduced by the uncertainty of the measurement.
    pub clock_offset_ms: i64,
    /// The free and total bytes of the data directory's file system.
    pub disk: Option<(u64, u64)>,
    /// The ports that the node needs and cannot connect to. Empty unless requested.
    pub blocked_ports: Vec<BlockedPort>,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct BlockedPort {
    pub node: String,
    /// `API`, `tunnel` or `peer`.
    pub purpose: String,
    pub address: String,
    pub error: String,
}

#[derive(Debug, Serialize, Deserialize)]
pub struct NodeCheckParams {
    /// Makes each node connect to the others.
    #[serde(default)]
    pub ports: bool,
}

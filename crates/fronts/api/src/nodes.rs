//! A cluster's nodes and data slots.

use serde::{Deserialize, Serialize};
use synod_fleet::{BoundSlot, NodeSummary};

#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct NodeList {
    pub nodes: Vec<NodeSummary>,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct NodeRemovalParams {
    /// Remove the node although it has data or running instances.
    #[serde(default)]
    pub force: bool,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct DataSlotList {
    pub slots: Vec<BoundSlot>,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct DataTargetParams {
    /// The node that gets the data. The default is the slot's current node.
    pub to: Option<String>,
}

/// The result of an import, a move or a release.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct DataChange {
    /// The slots that share the data, with their previous node.
    pub slots: Vec<BoundSlot>,
    /// Their node now, unless they were released.
    pub node: Option<String>,
    /// Sentences that say where earlier copies are kept.
    pub notes: Vec<String>,
}

//! The identity of an agent.

use serde::{Deserialize, Serialize};
use synod_catalog::{
    CatalogCheck, CatalogNode, CatalogRegistration, CheckStatus, NodeUpdate, SERF_HEALTH,
};

/// A process that serves Consul's API.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AgentInfo {
    pub node: String,
    /// The advertised host. Agents with the same address count as one machine.
    pub address: String,
    /// Only servers take over the checks of lost agents.
    pub is_server: bool,
}

impl AgentInfo {
    /// Returns a UUID that depends only on the node's name.
    #[must_use]
    pub fn node_id(&self) -> String {
        let digest = synod_crypto::sha256(self.node.as_bytes());
        let hex = |bytes: &[u8]| bytes.iter().map(|byte| format!("{byte:02x}")).collect::<String>();
        [0..4, 4..6, 6..8, 8..10, 10..16].map(|range| hex(&digest[range])).join("-")
    }

    #[must_use]
    pub fn catalog_node(&self) -> CatalogNode {
        CatalogNode {
            name: self.node.clone(),
            id: self.node_id(),
            address: self.address.clone(),
            tagged_addresses: ["lan", "wan"].map(|tag| (tag.into(), self.address.clone())).into(),
            ..CatalogNode::default()
        }
    }

    pub(crate) fn registration(&self) -> CatalogRegistration {
        let alive = CatalogCheck {
            id: SERF_HEALTH.into(),
            name: "Serf Health Status".into(),
            status: CheckStatus::Passing,
            output: "Agent alive and reachable".into(),
            ..CatalogCheck::default()
        };
        CatalogRegistration {
            node: NodeUpdate::Set(self.catalog_node()),
            checks: vec![alive],
            ..CatalogRegistration::default()
        }
    }
}

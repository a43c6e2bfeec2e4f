//! Sums the mesh's calls over all nodes.

use std::collections::BTreeMap;

use axum::extract::State;
use serde::{Deserialize, Serialize};
use synod_api::MissingNodes;
use synod_mesh::{EdgeLog, MeshEdge};
use synod_rest::Json;

use crate::{ClusterView, LocalNode, NodeResponses};

/// A missing node contributes its last reading.
#[derive(Debug, Default)]
pub struct ObservedEdges {
    pub edges: Vec<MeshEdge>,
    pub missing: MissingNodes,
}

#[derive(Serialize, Deserialize)]
pub(crate) struct NodeEdges {
    started_ms: u64,
    edges: Vec<MeshEdge>,
}

/// Keeps the sums from falling when a node restarts or leaves.
#[derive(Default)]
pub(crate) struct EdgeLedger {
    latest: BTreeMap<String, NodeEdges>,
    /// The last counts of daemons that have ended.
    retired: EdgeLog,
}

impl ClusterView {
    pub async fn mesh_edges(&self) -> ObservedEdges {
        // The lock keeps concurrent readings in order.
        let mut ledger = self.edge_ledger.lock().await;
        let NodeResponses { by_node, missing } = self.get_all("/v1/local/mesh-edges").await;
        ObservedEdges { edges: ledger.update(by_node, &missing), missing }
    }
}

impl EdgeLedger {
    /// Returns the new sums.
    fn update(
        &mut self,
        readings: BTreeMap<String, NodeEdges>,
        missing: &MissingNodes,
    ) -> Vec<MeshEdge> {
        for (name, before) in std::mem::replace(&mut self.latest, readings) {
            if missing.contains_key(&name) {
                self.latest.insert(name, before);
            } else if self.latest.get(&name).is_none_or(|now| now.started_ms != before.started_ms) {
                before.edges.into_iter().for_each(|edge| self.retired.add(edge));
            }
        }
        let mut sums = self.retired.clone();
        self.latest.values().flat_map(|node| &node.edges).for_each(|edge| sums.add(edge.clone()));
        sums.into_edges()
    }
}

pub(crate) async fn read_local(State(node): State<LocalNode>) -> Json<NodeEdges> {
    Json(NodeEdges { started_ms: node.started_ms, edges: node.data_plane.mesh_edges() })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sum_survives_outage_restart_and_removal() {
        let mut ledger = EdgeLedger::default();
        let mut update = |readings: &[(&str, u64, u64)], missing: Option<&str>| {
            let readings = readings.iter().map(|&(name, started_ms, count)| {
                let edges = vec![MeshEdge { count, ..MeshEdge::default() }];
                (name.into(), NodeEdges { started_ms, edges })
            });
            let missing = missing.map(|name| (name.into(), String::new())).into_iter().collect();
            ledger.update(readings.collect(), &missing)[0].count
        };
        assert_eq!(update(&[("a", 1, 1), ("b", 1, 10)], None), 11);
        assert_eq!(update(&[("a", 1, 2)], Some("b")), 12);
        assert_eq!(update(&[("a", 1, 2), ("b", 2, 100)], None), 112);
        assert_eq!(update(&[("a", 1, 3)], None), 113);
    }
}

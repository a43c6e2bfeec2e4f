//! Sums the requests of rollout steps over all nodes.

use std::collections::BTreeMap;

use axum::extract::State;
use serde::{Deserialize, Serialize};
use synod_api::MissingNodes;
use synod_proxy::RolloutSamples;
use synod_rest::Json;
use synod_rollout::{StepId, StepSample};

use crate::{ClusterView, LocalNode, NodeResponses};

#[derive(Serialize, Deserialize)]
pub(crate) struct NodeSamples {
    started_ms: u64,
    steps: Vec<(StepId, StepSample)>,
}

/// Keeps the sums from falling when a node restarts or leaves.
#[derive(Default)]
pub(crate) struct SampleLedger {
    latest: BTreeMap<String, NodeSamples>,
    /// The last counts of daemons that have ended.
    retired: RolloutSamples,
}

impl ClusterView {
    /// A missing node contributes its last reading.
    pub async fn rollout_samples(&self) -> (BTreeMap<StepId, StepSample>, MissingNodes) {
        // The lock keeps concurrent readings in order.
        let mut ledger = self.sample_ledger.lock().await;
        let NodeResponses { by_node, missing } = self.get_all("/v1/local/rollouts").await;
        (ledger.update(by_node, &missing), missing)
    }
}

impl SampleLedger {
    /// Returns the new sums.
    fn update(
        &mut self,
        readings: BTreeMap<String, NodeSamples>,
        missing: &MissingNodes,
    ) -> BTreeMap<StepId, StepSample> {
        for (name, before) in std::mem::replace(&mut self.latest, readings) {
            if missing.contains_key(&name) {
                self.latest.insert(name, before);
            } else if self.latest.get(&name).is_none_or(|now| now.started_ms != before.started_ms) {
                before.steps.into_iter().for_each(|(id, sample)| self.retired.add(id, &sample));
            }
        }
        let mut sums: BTreeMap<_, _> = self.retired.steps().cloned().collect();
        for (id, sample) in self.latest.values().flat_map(|node| &node.steps) {
            sums.entry(id.clone()).or_default().add(sample);
        }
        sums
    }
}

pub(crate) async fn read_local(State(node): State<LocalNode>) -> Json<NodeSamples> {
    let steps = node.data_plane.rollout_samples().into_iter().collect();
    Json(NodeSamples { started_ms: node.started_ms, steps })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sum_survives_outage_restart_and_removal() {
        let mut ledger = SampleLedger::default();
        let id = StepId { service: "shop/api".into(), rollout: 1, step: 0 };
        let mut update = |readings: &[(&str, u64, u64)], missing: Option<&str>| {
            let readings = readings.iter().map(|&(name, started_ms, errors)| {
                let mut sample = StepSample::default();
                sample.canary.errors = errors;
                (name.into(), NodeSamples { started_ms, steps: vec![(id.clone(), sample)] })
            });
            let missing = missing.map(|name| (name.into(), String::new())).into_iter().collect();
            ledger.update(readings.collect(), &missing)[&id].canary.errors
        };
        assert_eq!(update(&[("a", 1, 1), ("b", 1, 10)], None), 11);
        assert_eq!(update(&[("a", 1, 2)], Some("b")), 12);
        assert_eq!(update(&[("a", 1, 2), ("b", 2, 100)], None), 112);
        assert_eq!(update(&[("a", 1, 3)], None), 113);
    }
}

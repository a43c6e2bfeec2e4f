//! Sums the request counters and resource usage of all nodes.

use std::collections::{BTreeMap, VecDeque};
use std::time::{Duration, SystemTime};

use axum::extract::{Path, State};
use serde::{Deserialize, Serialize};
use synod_agent::InstanceUsage;
use synod_api::MissingNodes;
use synod_proxy::{RecentTraffic, RouteStats, TrafficTotals, TunnelStats};
use synod_rest::{Json, Problem};
use synod_sys::usage::ResourceUsage;

use crate::{ClusterView, LocalNode, NodeResponses, internal};

/// A missing node contributes its last reading, so that no counter falls.
pub struct ClusterCounters {
    pub traffic: TrafficTotals,
    pub instances: Vec<InstanceUsage>,
    pub missing: MissingNodes,
}

#[derive(Serialize, Deserialize)]
pub(crate) struct NodeCounters {
    started_ms: u64,
    traffic: Vec<RouteStats>,
    instances: Vec<InstanceSample>,
}

#[derive(Clone, Serialize, Deserialize)]
struct InstanceSample {
    app: String,
    service: String,
    instance: String,
    cpu: Duration,
    memory_bytes: u64,
    open_files: Option<u64>,
}

#[derive(Serialize, Deserialize)]
pub(crate) struct TrafficSlices {
    since_us: u64,
    slices: VecDeque<(u64, Vec<RouteStats>)>,
}

/// Keeps the sums from falling when a node restarts or leaves, which would look like a reset.
#[derive(Default)]
pub(crate) struct CounterLedger {
    latest: BTreeMap<String, NodeCounters>,
    /// The last counts of daemons that have ended.
    retired: Vec<RouteStats>,
}

impl ClusterView {
    pub async fn counters(&self) -> ClusterCounters {
        // The lock keeps concurrent readings in order.
        let mut ledger = self.ledger.lock().await;
        let updated_at = SystemTime::now();
        let NodeResponses { by_node, missing } = self.get_all("/v1/local/counters").await;
        let services = ledger.update(by_node, &missing);
        let instances = match &self.pods {
            Some(pods) => pods.instance_usage().await,
            None => ledger.instance_usage(),
        };
        ClusterCounters { traffic: TrafficTotals { services, updated_at }, instances, missing }
    }

    /// Returns the outgoing tunnels of each node that responds.
    pub async fn tunnels(&self) -> BTreeMap<String, Vec<TunnelStats>> {
        self.get_all("/v1/local/tunnels").await.by_node
    }

    /// Returns the recent requests to `app` by the node at which they arrived.
    pub async fn recent_traffic(
        &self,
        app: &str,
        since_us: u64,
    ) -> BTreeMap<String, RecentTraffic> {
        let all = self.get_all(&format!("/v1/local/traffic/{app}/{since_us}")).await.by_node;
        let convert =
            |(node, TrafficSlices { since_us, slices })| (node, RecentTraffic { since_us, slices });
        all.into_iter().map(convert).collect()
    }
}

impl CounterLedger {
    fn instance_usage(&self) -> Vec<InstanceUsage> {
        let samples = self.latest.values().flat_map(|node| node.instances.iter().cloned());
        samples.map(InstanceSample::into_usage).collect()
    }

    /// Returns the new sums.
    fn update(
        &mut self,
        readings: BTreeMap<String, NodeCounters>,
        missing: &MissingNodes,
    ) -> Vec<RouteStats> {
        for (name, before) in std::mem::replace(&mut self.latest, readings) {
            if missing.contains_key(&name) {
                self.latest.insert(name, before);
            } else if self.latest.get(&name).is_none_or(|now| now.started_ms != before.started_ms) {
                self.retired = sum(self.retired.iter().chain(&before.traffic));
            }
        }
        sum(self.latest.values().flat_map(|node| &node.traffic).chain(&self.retired))
    }
}

fn sum<'a>(all: impl Iterator<Item = &'a RouteStats>) -> Vec<RouteStats> {
    let mut sums = BTreeMap::<_, RouteStats>::new();
    for stats in all {
        let entry = sums.entry((&stats.service, &stats.route));
        entry.and_modify(|sum| sum.add(stats)).or_insert_with(|| stats.clone());
    }
    sums.into_values().collect()
}

impl InstanceSample {
    fn new(InstanceUsage { app, service, instance, usage }: InstanceUsage) -> Self {
        let ResourceUsage { cpu, memory_bytes, open_files } = usage;
        Self { app, service, instance, cpu, memory_bytes, open_files }
    }

    fn into_usage(self) -> InstanceUsage {
        let Self { app, service, instance, cpu, memory_bytes, open_files } = self;
        let usage = ResourceUsage { cpu, memory_bytes, open_files };
        InstanceUsage { app, service, instance, usage }
    }
}

pub(crate) async fn read_local(
    State(node): State<LocalNode>,
) -> Result<Json<NodeCounters>, Problem> {
    let LocalNode { data_plane, usage_reader, started_ms, .. } = node;
    let sample = tokio::task::spawn_blocking(move || usage_reader.read()).await;
    let (_, running) = sample.map_err(internal)?.map_err(internal)?;
    let instances = running.into_iter().map(InstanceSample::new).collect();
    Ok(Json(NodeCounters { started_ms, traffic: data_plane.traffic().services, instances }))
}

pub(crate) async fn local_tunnels(State(node): State<LocalNode>) -> Json<Vec<TunnelStats>> {
    Json(node.data_plane.tunnels())
}

pub(crate) async fn recent_local(
    State(node): State<LocalNode>,
    Path((app, since_us)): Path<(String, u64)>,
) -> Json<TrafficSlices> {
    let RecentTraffic { since_us, slices } = node.data_plane.recent_traffic(&app, since_us);
    Json(TrafficSlices { since_us, slices })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sum_survives_outage_restart_and_removal() {
        let mut ledger = CounterLedger::default();
        let mut update = |readings: &[(&str, u64, u64)], missing: Option<&str>| {
            let readings = readings.iter().map(|&(name, started_ms, count)| {
                let stats = RouteStats { responses: [(200, count)].into(), ..Default::default() };
                (name.into(), NodeCounters { started_ms, traffic: vec![stats], instances: vec![] })
            });
            let missing = missing.map(|name| (name.into(), String::new())).into_iter().collect();
            ledger.update(readings.collect(), &missing)[0].requests()
        };
        assert_eq!(update(&[("a", 1, 1), ("b", 1, 10)], None), 11);
        assert_eq!(update(&[("a", 1, 2)], Some("b")), 12);
        assert_eq!(update(&[("a", 1, 2), ("b", 1, 20)], None), 22);
        assert_eq!(update(&[("a", 1, 2), ("b", 2, 100)], None), 122);
        assert_eq!(update(&[("a", 1, 3)], None), 123);
    }
}

//! The metrics of a cluster's nodes.

use std::sync::Arc;

use synod_api::{NodeCheckParams, NodeFacts};
use synod_fleet::{Fleet, NodeSummary};
use synod_proxy::TunnelStats;
use synod_serve::MetricsPage;
use synod_view::ClusterView;

use crate::api::AdminApi;

type NodeGauge = fn(&NodeSummary, Option<&NodeFacts>) -> Option<f64>;

const GAUGES: [(&str, &str, NodeGauge); 10] = [
    ("live", "Whether the node renews its lease.", |node, _| Some(node.live.into())),
    ("reachable", "Whether the node responds to this server.", |_, facts| {
        Some(facts.is_some().into())
    }),
    ("instances", "Instances that are assigned to the node.", |node, _| {
        Some(node.instances.len() as f64)
    }),
    ("cpu_cores", "Processor cores.", |node, _| Some(node.cpu_millis? as f64 / 1e3)),
    ("cpu_reserved_cores", "Cores that instances reserve.", |node, _| {
        Some(node.reserved_cpu_millis as f64 / 1e3)
    }),
    ("memory_bytes", "Total memory.", |node, _| Some(node.memory_bytes? as f64)),
    ("memory_reserved_bytes", "Memory that instances reserve.", |node, _| {
        Some(node.reserved_memory_bytes as f64)
    }),
    ("disk_available_bytes", "Free space for the data directory.", |_, facts| {
        Some(facts?.disk?.0 as f64)
    }),
    ("disk_size_bytes", "Size of the data directory's file system.", |_, facts| {
        Some(facts?.disk?.1 as f64)
    }),
    ("clock_offset_seconds", "The node's clock minus this server's.", |_, facts| {
        Some(facts?.clock_offset_ms as f64 / 1e3)
    }),
];

type TunnelMetric = fn(&TunnelStats) -> u64;

const TUNNEL_METRICS: [(&str, &str, &str, TunnelMetric); 4] = [
    ("opened_total", "counter", "Tunnels opened to the peer.", |stats| stats.opened),
    ("failed_total", "counter", "Attempts that were refused or timed out.", |stats| stats.failed),
    ("open", "gauge", "Tunnels that are open.", |stats| stats.open),
    ("peer_reachable", "gauge", "Whether the peer gets traffic.", |it| it.is_reachable.into()),
];

pub(super) async fn write(page: &mut MetricsPage, api: &AdminApi, view: &ClusterView) {
    let nodes = Fleet::new(Arc::clone(&api.deps().store)).nodes().await.unwrap_or_default();
    let facts = view.check_nodes(&NodeCheckParams { ports: false }).await.nodes;
    for (suffix, help, gauge) in GAUGES {
        let name = format!("synod_node_{suffix}");
        page.family(&name, "gauge", help);
        for node in &nodes {
            if let Some(value) = gauge(node, facts.get(&node.record.name)) {
                page.value(&name, &[("node", &*node.record.name)], value);
            }
        }
    }
    let tunnels = view.tunnels().await;
    for (suffix, kind, help, metric) in TUNNEL_METRICS {
        let name = format!("synod_tunnels_{suffix}");
        page.family(&name, kind, help);
        for (node, peers) in &tunnels {
            for stats in peers {
                page.value(&name, &[("node", &**node), ("peer", &*stats.peer)], metric(stats));
            }
        }
    }
}

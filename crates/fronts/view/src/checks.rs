//! Measures versions, clocks, disks and the ports between nodes.

use std::time::Duration;

use axum::extract::State;
use futures_util::future::join_all;
use synod_api::{BlockedPort, NodeCheckParams, NodeChecks, NodeFacts};
use synod_nodes::{NodeRecord, NodeRole};
use synod_rest::{Json, QueryParams};
use synod_sys::clock::now_ms;
use synod_sys::file::disk_space;
use tokio::time::timeout;

use crate::cluster::FACTS_PATH;
use crate::{ClusterView, LocalNode, NodeResponses};

/// Allows one lost packet, and is shorter than the time that the asking server waits.
const CONNECT_TIMEOUT: Duration = Duration::from_millis(1500);

impl ClusterView {
    pub async fn check_nodes(&self, params: &NodeCheckParams) -> NodeChecks {
        let nodes = self.local.peers.directory().snapshot();
        let results = join_all(nodes.values().map(|node| self.check_node(node, params))).await;
        let all = NodeResponses::collect(nodes.keys().cloned().zip(results));
        NodeChecks { nodes: all.by_node, missing: all.missing }
    }

    async fn check_node(
        &self,
        node: &NodeRecord,
        params: &NodeCheckParams,
    ) -> Result<NodeFacts, String> {
        let sent_ms = now_ms();
        let mut facts: NodeFacts = self.get(node, FACTS_PATH).await?;
        let clock_offset_ms = clock_offset_ms(sent_ms, facts.now_ms, now_ms());
        if params.ports {
            facts = self.get(node, &format!("{FACTS_PATH}?ports=true")).await?;
        }
        Ok(NodeFacts { clock_offset_ms, ..facts })
    }
}

/// Returns the smallest offset that explains the reading, so that a slow response is not an offset.
fn clock_offset_ms(sent_ms: u64, reading_ms: u64, received_ms: u64) -> i64 {
    reading_ms.wrapping_sub(reading_ms.max(sent_ms).min(received_ms)).cast_signed()
}

pub(crate) async fn read_all(
    State(view): State<ClusterView>,
    QueryParams(params): QueryParams<NodeCheckParams>,
) -> Json<NodeChecks> {
    Json(view.check_nodes(&params).await)
}

pub(crate) async fn read_local(
    State(local): State<LocalNode>,
    QueryParams(params): QueryParams<NodeCheckParams>,
) -> Json<NodeFacts> {
    let (own, nodes) = (&local.peers.identity().settings, local.peers.directory().snapshot());
    let mut probes = Vec::new();
    for node in nodes.values().filter(|node| params.ports && node.id != own.id) {
        for (purpose, port) in needed_ports(own.role, node) {
            probes.push(probe(node, purpose, port));
        }
    }
    let blocked_ports = join_all(probes).await.into_iter().flatten().collect();
    Json(NodeFacts {
        version: env!("CARGO_PKG_VERSION").to_owned(),
        now_ms: now_ms(),
        clock_offset_ms: 0,
        disk: disk_space(local.data_dir()).map(|space| (space.free, space.size)),
        blocked_ports,
    })
}

fn needed_ports(from: NodeRole, to: &NodeRecord) -> Vec<(&'static str, u16)> {
    let is_server = from == NodeRole::Server;
    let mut ports = vec![("tunnel", to.address.tunnel_port)];
    ports.extend((is_server || to.is_server()).then_some(("API", to.address.api_port)));
    let peer_port = to.address.peer_port.filter(|_| is_server && to.is_server());
    ports.extend(peer_port.map(|port| ("peer", port)));
    ports
}

async fn probe(node: &NodeRecord, purpose: &str, port: u16) -> Option<BlockedPort> {
    let address = node.address.with_port(port);
    let error = match timeout(CONNECT_TIMEOUT, synod_dial::connect(&address)).await {
        Ok(result) => result.err()?.to_string(),
        Err(_) => "timed out".to_owned(),
    };
    Some(BlockedPort { node: node.name.clone(), purpose: purpose.to_owned(), address, error })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn round_trip_time_is_not_an_offset() {
        let offsets = [40, 100, 900, 970].map(|reading_ms| clock_offset_ms(100, reading_ms, 900));
        assert_eq!(offsets, [-60, 0, 0, 70]);
    }
}

//! Chooses a node for each instance.
//!
//! Rejected nodes are counted by reason, so that a pending instance can always be explained. The
//! remaining nodes are ranked by their instances of the same service, then by total load, then by
//! name. This spreads a service and is deterministic.

use std::fmt;

use crate::NodeLoad;

/// A request to place one instance of a service.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PlacementRequest {
    pub app: String,
    pub service: String,
    /// The node that the instance is pinned to, if any.
    pub node: Option<String>,
}

/// No node fits. Counts the rejected nodes by reason.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct PlacementError {
    /// All nodes that were considered.
    pub nodes: u32,
    /// Nodes that accept no new instances.
    pub not_eligible: u32,
    /// Nodes at capacity.
    pub full: u32,
    /// Nodes other than the one that the instance is pinned to.
    pub wrong_node: u32,
}

impl fmt::Display for PlacementError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.nodes == 0 {
            return f.write_str("no node is there");
        }
        if self.wrong_node == self.nodes {
            let text = "the node where `synod up` was called is offline; `synod up` on another node \
                 takes the app over, but not its `data`";
            return f.write_str(text);
        }
        write!(f, "0 of {} nodes fit: ", self.nodes)?;
        let wrong_node = (self.wrong_node, "not where `synod up` was called");
        let parts = [(self.not_eligible, "not eligible"), (self.full, "full"), wrong_node];
        let parts = parts.iter().filter(|(count, _)| *count > 0);
        let parts: Vec<_> = parts.map(|(count, reason)| format!("{count} {reason}")).collect();
        f.write_str(&parts.join(", "))
    }
}

/// Places each request in order. Earlier requests in the batch use up capacity.
#[must_use]
pub fn place(
    batch: &[PlacementRequest],
    nodes: &[NodeLoad],
) -> Vec<Result<String, PlacementError>> {
    let mut nodes = nodes.to_vec();
    batch.iter().map(|request| place_one(request, &mut nodes)).collect()
}

fn place_one(request: &PlacementRequest, nodes: &mut [NodeLoad]) -> Result<String, PlacementError> {
    let mut reasons = PlacementError::default();
    let mut best: Option<&mut NodeLoad> = None;
    let rank = |load: &NodeLoad| {
        (load.instance_count(&request.app, &request.service), load.used(), load.node.name.clone())
    };
    for load in nodes {
        reasons.nodes += 1;
        if request.node.as_ref().is_some_and(|node| *node != load.node.name) {
            reasons.wrong_node += 1;
        } else if !load.node.eligible {
            reasons.not_eligible += 1;
        } else if load.used() >= load.node.capacity {
            reasons.full += 1;
        } else if best.as_ref().is_none_or(|best| rank(load) < rank(best)) {
            best = Some(load);
        }
    }
    let best = best.ok_or(reasons)?;
    best.add(&request.app, &request.service);
    Ok(best.node.name.clone())
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;
    use crate::Node;

    fn node(name: &str, eligible: bool, capacity: u32) -> NodeLoad {
        let attributes = BTreeMap::new();
        NodeLoad::new(Node { name: name.into(), eligible, capacity, attributes })
    }

    fn request(service: &str) -> PlacementRequest {
        PlacementRequest { app: "shop".into(), service: service.into(), node: None }
    }

    #[test]
    fn spreads_service_before_balancing_load() {
        let mut busy = node("a", true, 9);
        for _ in 0..3 {
            busy.add("shop", "other");
        }
        let placed = place(
            &[request("order"), request("order"), request("order")],
            &[busy, node("b", true, 9)],
        );
        assert_eq!(placed, [Ok("b".into()), Ok("a".into()), Ok("b".into())]);
    }

    #[test]
    fn batch_respects_capacity() {
        let placed = place(&[request("order"), request("stock")], &[node("a", true, 1)]);
        let full = PlacementError { nodes: 1, not_eligible: 0, full: 1, wrong_node: 0 };
        assert_eq!(placed, [Ok("a".into()), Err(full)]);
    }

    #[test]
    fn pinned_instance_waits_for_its_node() {
        let pinned = |node: &str| PlacementRequest { node: Some(node.into()), ..request("order") };
        let nodes = [node("a", true, 5), node("b", true, 1)];
        let placed = place(&[pinned("b"), pinned("b"), pinned("c")], &nodes);
        let reasons: Vec<_> =
            placed[1..].iter().map(|result| result.clone().unwrap_err()).collect();
        assert_eq!(placed[0], Ok("b".into()));
        assert_eq!(
            reasons[0].to_string(),
            "0 of 2 nodes fit: 1 full, 1 not where `synod up` was called"
        );
        assert!(reasons[1].to_string().contains("takes the app over"), "{}", reasons[1]);
    }

    #[test]
    fn counts_rejected_nodes_by_reason() {
        let nodes = [node("a", false, 5), node("b", true, 0)];
        let reasons = place(&[request("order")], &nodes).remove(0).unwrap_err();
        assert_eq!(reasons.to_string(), "0 of 2 nodes fit: 1 not eligible, 1 full");
        let none = place(&[request("order")], &[]).remove(0).unwrap_err();
        assert_eq!(none.to_string(), "no node is there");
    }
}

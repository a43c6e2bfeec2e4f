//! Causes that lie in a cluster's nodes.

use anyhow::Result;
use synod_api::NodeCheckParams;
use synod_client::AdminClient;
use synod_diagnosis::{Cause, Reason};
use synod_fleet::NodeSummary;

/// Returns the nodes that are lost or do not respond.
pub(super) async fn causes(client: &AdminClient) -> Result<Vec<Cause>> {
    let (list, checks) = tokio::try_join!(
        client.list_nodes(),
        client.check_nodes(&NodeCheckParams { ports: false })
    )?;
    if let Some(namespace) = client.kube_namespace().await? {
        return Ok(list.nodes.iter().filter_map(|node| lost_pod(node, &namespace)).collect());
    }
    let cause = |node: &NodeSummary| {
        let name = &node.record.name;
        lost_node(node).or_else(|| Some(unreachable_node(name, checks.missing.get(name)?)))
    };
    Ok(list.nodes.iter().filter_map(cause).collect())
}

/// Returns a cause if the node's lease has expired.
pub fn lost_node(node: &NodeSummary) -> Option<Cause> {
    if node.live {
        return None;
    }
    let name = &node.record.name;
    let mut reasons = vec![reason("it has stopped renewing its lease".into(), "synod doctor")];
    if !node.instances.is_empty() {
        let ids: Vec<_> = node.instances.iter().map(|it| format!("{}/{}", it.app, it.id)).collect();
        reasons.push(reason(format!("not replaced: {}", ids.join(", ")), "synod ps"));
    }
    let mut remedy = format!(
        "check the machine and its network, and run `synod daemon start` on it; if it will not \
         return, run `synod node remove {name}`"
    );
    if !node.data.is_empty() {
        let slots: Vec<_> = node.data.iter().map(ToString::to_string).collect();
        let text = format!("it has the data of {}", slots.join(", "));
        reasons.push(reason(text, &format!("synod node show {name}")));
        remedy += " with --force, and then `synod data import` or `synod data release`";
    }
    let problem = format!("node {name} is lost");
    Some(Cause { app: None, service: None, rule: "node-lost", problem, reasons, remedy })
}

/// Like [`lost_node`], on Kubernetes. Gateways do not count, because they return under new names.
#[must_use]
pub fn lost_pod(node: &NodeSummary, namespace: &str) -> Option<Cause> {
    let name = &node.record.name;
    let remedy = format!("`kubectl -n {namespace} describe pod {name}` shows its state");
    lost_node(node).filter(|_| node.record.is_server()).map(|cause| Cause { remedy, ..cause })
}

fn unreachable_node(name: &str, message: &str) -> Cause {
    Cause {
        app: None,
        service: None,
        rule: "node-unreachable",
        problem: format!("the logs and counters of node {name} are missing"),
        reasons: vec![reason(message.to_owned(), "synod doctor")],
        remedy: "check that its daemon runs, and that the servers can reach its API port".into(),
    }
}

fn reason(text: String, command: &str) -> Reason {
    Reason { text, at_ms: None, command: Some(command.to_owned()) }
}

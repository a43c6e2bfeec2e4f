//! Removes the records of gateways whose Pods are gone.

use std::sync::Arc;
use std::time::Duration;

use anyhow::Result;
use futures_util::StreamExt;
use serde_json::Value;
use synod_admission::list_nodes;
use synod_fleet::{Fleet, NodeChange};
use synod_k8s::{ObjectKind, names};
use synod_kube::KubeClient;
use synod_nodes::NodeRecord;
use synod_store::{Cluster, Store};
use tokio::time::timeout;

const RECHECK_INTERVAL: Duration = Duration::from_secs(15);

/// Runs on every server, and never returns.
pub async fn maintain_records(kube: KubeClient, store: Arc<dyn Store>, cluster: Arc<dyn Cluster>) {
    let selector = format!("{}=gateway", names::COMPONENT_LABEL);
    let mut changes = kube.watch(ObjectKind::Pod, ("labelSelector", selector.clone()), |_| ());
    loop {
        let _ = timeout(RECHECK_INTERVAL, changes.next()).await;
        if let Err(error) = update(&kube, &selector, &store, &*cluster).await {
            // Usually, another server was faster.
            tracing::debug!("failed to update the nodes' records: {error:#}");
        }
    }
}

async fn update(
    kube: &KubeClient,
    selector: &str,
    store: &Arc<dyn Store>,
    cluster: &dyn Cluster,
) -> Result<()> {
    // Read the records first, because a Pod exists before its record.
    let nodes = list_nodes(&**store).await?;
    let pods = kube.list(ObjectKind::Pod, &[("labelSelector", selector)]).await?;
    let fleet = Fleet::new(Arc::clone(store));
    for node in nodes {
        let name = node.name.as_str();
        if !node.is_server() {
            let pod = pods.iter().find(|pod| pod["metadata"]["name"] == name);
            if is_gone(&fleet, name, pod).await? {
                fleet.remove(name, true, cluster).await?;
            }
        } else if node.is_gateway() {
            // A cluster's first server starts with this label.
            let labels = [(NodeRecord::GATEWAY.to_owned(), None)].into();
            fleet.change(name, &NodeChange { labels, ..NodeChange::default() }).await?;
        }
    }
    Ok(())
}

async fn is_gone(fleet: &Fleet, name: &str, pod: Option<&Value>) -> Result<bool> {
    let Some(pod) = pod else { return Ok(true) };
    let has_ended = matches!(pod["status"]["phase"].as_str(), Some("Failed" | "Succeeded"));
    // A Pod on a lost machine stays terminating.
    let is_terminating = pod["metadata"]["deletionTimestamp"].is_string();
    Ok(has_ended || (is_terminating && !fleet.node(name).await?.live))
}

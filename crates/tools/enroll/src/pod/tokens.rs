//! Keeps the Pods' join tokens in a Secret. Deleting the Secret replaces them.

use std::time::Duration;

use anyhow::{Context, Result};
use base64::prelude::{BASE64_STANDARD, Engine as _};
use futures_util::StreamExt;
use serde_json::{Value, json};
use synod_admission::NodeToken;
use synod_controller::ControlKeyspace;
use synod_crypto::Sha256Digest;
use synod_k8s::{ObjectKind, names};
use synod_kube::KubeClient;
use synod_nodes::{API_PORT, NodeRole};
use tokio::time::sleep;

const ROLES: [NodeRole; 2] = [NodeRole::Server, NodeRole::Worker];
const RETRY_DELAY: Duration = Duration::from_secs(5);

pub(super) fn read(secret: &Value, role: NodeRole) -> Option<NodeToken> {
    let bytes = BASE64_STANDARD.decode(secret["data"][role.as_str()].as_str()?).ok()?;
    String::from_utf8(bytes).ok()?.parse().ok()
}

/// Creates the Secret whenever it is absent, and makes the servers accept its tokens.
pub async fn maintain_tokens(kube: KubeClient, control: ControlKeyspace, ca_digest: Sha256Digest) {
    let selector = ("fieldSelector", format!("metadata.name={}", names::CLUSTER_SECRET));
    let mut changes = kube.watch(ObjectKind::Secret, selector, |_| ());
    while changes.next().await.is_some() {
        while let Err(error) = publish(&kube, &control, ca_digest).await {
            tracing::warn!("failed to publish the join tokens: {error:#}");
            // No event announces the end of an outage.
            sleep(RETRY_DELAY).await;
        }
    }
}

async fn publish(
    kube: &KubeClient,
    control: &ControlKeyspace,
    ca_digest: Sha256Digest,
) -> Result<()> {
    let name = names::CLUSTER_SECRET;
    let secret = match kube.get(ObjectKind::Secret, name).await? {
        Some(secret) => secret,
        None => match kube.create(ObjectKind::Secret, &new_secret(ca_digest)?).await {
            // Another server was faster, and the watch reports its Secret.
            Err(error) if error.has_status(409) => return Ok(()),
            created => created?,
        },
    };
    for role in ROLES {
        let token = read(&secret, role).filter(|token| token.ca_digest == ca_digest);
        let token = token.with_context(|| {
            format!(
                "the Secret {name} is not of this volume's cluster; delete it if it is outdated"
            )
        })?;
        token.register_for_pods(control).await?;
    }
    Ok(())
}

fn new_secret(ca_digest: Sha256Digest) -> Result<Value> {
    let labels = json!({names::MANAGED_BY_LABEL: names::MANAGER, names::COMPONENT_LABEL: "server"});
    let mut secret = json!({"metadata": {"name": names::CLUSTER_SECRET, "labels": labels}});
    for role in ROLES {
        // This Service selects only the servers that have a quorum.
        let servers = vec![format!("{}:{API_PORT}", names::APP_API_SERVICE)];
        secret["stringData"][role.as_str()] =
            NodeToken::new(role, ca_digest, servers)?.to_string().into();
    }
    Ok(secret)
}

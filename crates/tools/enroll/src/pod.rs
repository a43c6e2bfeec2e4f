//! Makes a Pod a node of its installation's cluster.
//!
//! Only server 0 creates a cluster, and only while the Secret [`names::CLUSTER_SECRET`] is absent.
//! The other Pods need a token from that Secret, so none of them has joined before it exists.

mod readiness;
mod records;
mod tokens;

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::time::Duration;

use anyhow::{Context, Result};
use synod_admission::NodeToken;
use synod_datadir::DataDir;
use synod_k8s::{ObjectKind, names};
use synod_kube::KubeClient;
use synod_nodes::{API_PORT, NodeAddress, NodeRole, TUNNEL_PORT};
use synod_operation::{FailureKind, kind_of};
use synod_peers::NodeSettings;
use tokio::time::sleep;

use crate::{init, join};
pub use readiness::report_readiness;
pub use records::maintain_records;
pub use tokens::maintain_tokens;

const PEER_PORT: u16 = 2380;
const RETRY_DELAY: Duration = Duration::from_secs(1);

#[derive(Clone, Debug)]
pub struct PodNode {
    pub name: String,
    pub ip: IpAddr,
    /// `None` for a server, which reads its token from the API server.
    pub gateway_token: Option<NodeToken>,
}

impl PodNode {
    /// Returns the unspecified address. A server's IP changes, and a port-forward uses loopback.
    #[must_use]
    pub fn listen(&self) -> IpAddr {
        if self.ip.is_ipv4() { Ipv4Addr::UNSPECIFIED.into() } else { Ipv6Addr::UNSPECIFIED.into() }
    }

    /// Retries until a daemon can start in `data_dir`. A restarted server needs no API server.
    pub async fn enroll(&self, data_dir: &DataDir) -> Result<()> {
        let mut logged = String::new();
        while NodeSettings::load(data_dir.path())?.is_none() {
            let result = match &self.gateway_token {
                Some(token) => self.join(data_dir, token).await,
                None => Box::pin(self.enroll_server(data_dir)).await,
            };
            let Err(error) = result else { break };
            // The next container gets the Secret's current token.
            if self.gateway_token.is_some() && kind_of(&error) == FailureKind::Denied {
                return Err(error);
            }
            let reason = format!("{error:#}");
            if reason != logged {
                tracing::warn!("waiting to join: {reason}");
                logged = reason;
            }
            // No event announces that the servers are reachable.
            sleep(RETRY_DELAY).await;
        }
        Ok(())
    }

    async fn enroll_server(&self, data_dir: &DataDir) -> Result<()> {
        let (kube, name) = (KubeClient::in_cluster()?, names::CLUSTER_SECRET);
        let is_first = self.name == format!("{}-0", names::SERVERS);
        match kube.get(ObjectKind::Secret, name).await? {
            None if is_first => {}
            None => anyhow::bail!("{}-0 has not created the cluster yet", names::SERVERS),
            // `synod snapshot restore` writes this file last. The backup may have another CA.
            Some(secret) if is_first && data_dir.member_name().exists() => {
                let uid = secret["metadata"]["uid"].as_str().unwrap_or_default();
                kube.delete(ObjectKind::Secret, name, uid).await?;
            }
            Some(secret) => {
                let token = tokens::read(&secret, NodeRole::Server);
                let token = token.context("no backup has been restored into server 0 yet")?;
                let joined = self.join(data_dir, &token).await;
                if !is_first {
                    return joined;
                }
                return joined.context(
                    "this volume is empty, and the cluster exists already; if most servers have \
                     lost their volumes, restore a backup",
                );
            }
        }
        init::request(data_dir, &self.settings(NodeRole::Server)?, true)
    }

    async fn join(&self, data_dir: &DataDir, token: &NodeToken) -> Result<()> {
        Box::pin(join::enroll(data_dir, token, self.settings(token.role)?, true)).await
    }

    fn settings(&self, role: NodeRole) -> Result<NodeSettings> {
        let (host, peer_port) = match role {
            NodeRole::Server => (format!("{}.{}", self.name, names::SERVERS), Some(PEER_PORT)),
            NodeRole::Worker => (self.ip.to_string(), None),
        };
        let address = NodeAddress { host, api_port: API_PORT, tunnel_port: TUNNEL_PORT, peer_port };
        let (id, servers) = (synod_sys::random::hex(8)?, vec![address.api()]);
        Ok(NodeSettings {
            name: self.name.clone(),
            id,
            role,
            address,
            listen: self.listen(),
            servers,
        })
    }
}

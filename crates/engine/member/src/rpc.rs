//! Handles RPCs from peers and from joining members.

pub(crate) mod admission;
pub(crate) mod authority;
pub(crate) mod exclusion;
pub(crate) mod health;

use std::sync::Arc;

use synod_base::{ClusterId, encode_to_vec};
use synod_crypto::ClusterCa;
use synod_net::PeerRequest;
use synod_store::{Error, MemberStatus};
use tokio::sync::{Mutex, watch};

use crate::leader::LeaderClient;
use crate::rpc::authority::AuthorityStore;
use crate::rpc::exclusion::StartupInfo;
use crate::rpc::health::HostInspector;
use crate::topic::{self, STATUS_ONLY};

/// Dispatches peer RPCs by topic. Clones share their state.
#[derive(Clone)]
pub(crate) struct RpcHandler {
    pub(crate) cluster: ClusterId,
    pub(crate) leader: LeaderClient,
    /// Whether peers must present a certificate that contains their member id.
    pub(crate) requires_certificates: bool,
    /// The cluster's certificate authority, if this member holds its key.
    pub(crate) authority: watch::Sender<Option<Arc<ClusterCa>>>,
    pub(crate) authority_store: AuthorityStore,
    pub(crate) startup: StartupInfo,
    pub(crate) host_inspector: Arc<HostInspector>,
    /// Held while a join token is being redeemed.
    pub(crate) join_lock: Arc<Mutex<()>>,
}

impl RpcHandler {
    pub(crate) fn authority(&self) -> Option<Arc<ClusterCa>> {
        self.authority.borrow().clone()
    }

    pub(crate) async fn status(&self) -> Result<MemberStatus, Error> {
        let view = self.leader.view().await?;
        Ok(MemberStatus {
            cluster: self.cluster,
            id: view.status.id,
            leader: view.status.leader,
            term: view.status.term,
            committed: view.status.commit,
            applied: view.applied,
            digest: view.digest,
            is_learner: !view.membership.is_voter(view.status.id),
            feature_level: view.feature_level,
        })
    }

    /// Handles one RPC. Dropping the request without a response declines it.
    pub(crate) async fn handle(&self, request: PeerRequest) {
        match (request.topic, request.from) {
            (topic::HEALTH, Some(_)) if request.body == STATUS_ONLY => {
                if let Ok(status) = self.status().await {
                    request.respond(&encode_to_vec(&status));
                }
            }
            (topic::HEALTH, Some(_)) => {
                if let Ok(health) = self.local_health().await {
                    request.respond(&encode_to_vec(&health));
                }
            }
            (topic::CLUSTER, _) => request.respond(&encode_to_vec(&self.cluster)),
            (topic::DIVERGED, Some(from)) => {
                self.leader.divergence.on_peer_stopped(from);
                request.respond(&[]);
            }
            (topic::LEADER, Some(_)) => {
                let response = self.leader.handle_forwarded(&request.body).await;
                request.respond(&response);
            }
            (topic::JOIN, _) => {
                let response = admission::handle_join(self, &request.body).await;
                request.respond(&response);
            }
            (topic::AUTHORITY, Some(from)) => {
                let response = authority::handle_share(self, from, request.body.clone()).await;
                request.respond(&response);
            }
            (topic, from) => tracing::warn!(topic, ?from, "declined an unsupported peer request"),
        }
    }
}

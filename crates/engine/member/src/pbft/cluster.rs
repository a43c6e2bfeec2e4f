//! Implements [`Cluster`] for an in-process PBFT member.

use std::fmt;
use std::time::Duration;

use synod_base::MemberId;
use synod_party::PbftService;
use synod_pbft::{
    EpochChain, PbftOverview, PbftRequestError, RosterMember, SignedReply, SignedRequest,
};
use synod_store::{
    BoxFuture, Cluster, ClusterChangeError, Consistency, Error, MemberInfo, MemberMetrics,
    MemberStatus, NewMember, SnapshotStream, WatchedRange,
};

use crate::core_thread::mailbox::{CoreMessage, RequestPermit, Responder};
use crate::core_thread::pbft_request::PbftCoreMessage;
use crate::error::store_error;
use crate::leader::LeaderClient;
use crate::metrics::MetricsHandle;

/// A cloneable handle to one PBFT member's view of its cluster.
#[derive(Clone)]
pub struct PbftCluster {
    pub(super) leader: LeaderClient,
    pub(super) metrics: MetricsHandle,
    /// This member's etcd API URLs. The roster does not list them for any member.
    pub(super) client_urls: Vec<String>,
}

impl fmt::Debug for PbftCluster {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("PbftCluster").finish_non_exhaustive()
    }
}

impl PbftCluster {
    async fn request<T>(
        &self,
        message: impl FnOnce(Responder<T>, RequestPermit) -> PbftCoreMessage,
    ) -> Result<T, Error> {
        let response = self
            .leader
            .mailbox
            .request(|responder, permit| CoreMessage::Pbft(message(responder, permit)));
        response.await.map_err(store_error)
    }
}

impl PbftService for PbftCluster {
    fn order(
        &self,
        request: SignedRequest,
    ) -> BoxFuture<'_, Result<Result<SignedReply, PbftRequestError>, Error>> {
        Box::pin(
            self.request(|responder, permit| PbftCoreMessage::Order(request, responder, permit)),
        )
    }

    fn overview(&self) -> BoxFuture<'_, Result<(PbftOverview, EpochChain), Error>> {
        Box::pin(self.request(PbftCoreMessage::Overview))
    }
}

impl Cluster for PbftCluster {
    fn status(&self) -> BoxFuture<'_, Result<MemberStatus, Error>> {
        Box::pin(self.request(PbftCoreMessage::Status))
    }

    fn runs_pbft(&self) -> bool {
        true
    }

    fn metrics(&self) -> Option<MemberMetrics> {
        Some(self.metrics.read())
    }

    fn watched_ranges(&self) -> Option<Vec<WatchedRange>> {
        Some(self.leader.watch_registry.read())
    }

    fn members(&self, _consistency: Consistency) -> BoxFuture<'_, Result<Vec<MemberInfo>, Error>> {
        Box::pin(async move {
            let (overview, epochs) = self.overview().await?;
            let info = |member: &RosterMember| MemberInfo {
                id: member.id,
                name: member.name.clone(),
                peer_urls: vec![format!("https://{}", member.peer_address)],
                client_urls: if member.id == overview.id {
                    self.client_urls.clone()
                } else {
                    vec![]
                },
                is_learner: false,
            };
            Ok(epochs.current().roster.members().iter().map(info).collect())
        })
    }

    fn add_member(
        &self,
        _member: NewMember,
    ) -> BoxFuture<'_, Result<MemberInfo, ClusterChangeError>> {
        unsupported_change()
    }

    fn remove_member(&self, _id: MemberId) -> BoxFuture<'_, Result<(), ClusterChangeError>> {
        unsupported_change()
    }

    fn promote_member(&self, _id: MemberId) -> BoxFuture<'_, Result<(), ClusterChangeError>> {
        unsupported_change()
    }

    fn update_member(
        &self,
        _id: MemberId,
        _urls: Vec<String>,
    ) -> BoxFuture<'_, Result<(), ClusterChangeError>> {
        unsupported_change()
    }

    fn transfer_leadership(
        &self,
        _to: Option<MemberId>,
    ) -> BoxFuture<'_, Result<MemberId, ClusterChangeError>> {
        unsupported("choosing the primary: under PBFT the members take turns when one fails")
    }

    fn invite(&self, _valid_for: Duration) -> BoxFuture<'_, Result<String, ClusterChangeError>> {
        unsupported_change()
    }

    fn snapshot(&self) -> BoxFuture<'_, Result<SnapshotStream, Error>> {
        unsupported("backups: under PBFT a single member's backup cannot be verified")
    }
}

fn unsupported_change<T: Send + 'static>() -> BoxFuture<'static, Result<T, ClusterChangeError>> {
    unsupported(
        "changes by one member: under PBFT a quorum of operators makes them with `synod roster`",
    )
}

fn unsupported<T: Send + 'static, E: From<Error> + Send + 'static>(
    feature: &'static str,
) -> BoxFuture<'static, Result<T, E>> {
    Box::pin(std::future::ready(Err(Error::Unsupported { feature: feature.into() }.into())))
}

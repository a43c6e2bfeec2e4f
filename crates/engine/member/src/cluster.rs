//! Implements [`Cluster`] for an in-process Raft member.

use std::collections::BTreeMap;
use std::fmt;
use std::path::PathBuf;
use std::time::Duration;

use synod_base::{LogPosition, MemberId};
use synod_store::{
    BoxFuture, Cluster, ClusterChangeError, Consistency, Error, HealthCheckResult, MemberInfo,
    MemberMetrics, MemberStatus, NewMember, SnapshotStream, WatchedRange,
};

use crate::addresses::{KnownPeer, KnownPeers};
use crate::backup::BackupSource;
use crate::leader::LeaderClient;
use crate::leader_rpc::{LeaderRequest, LeaderResponse};
use crate::metrics::MetricsHandle;
use crate::roster::{MemberRecord, MemberRoster};
use crate::rpc::{RpcHandler, admission, authority};
use crate::store::MemberStore;

/// A cloneable handle to a member's cluster.
#[derive(Clone)]
pub struct MemberCluster {
    backups: BackupSource,
    /// The peers known at startup. Without a quorum, their records may not be applied yet.
    known_peers: KnownPeers,
    rpc: RpcHandler,
    metrics: MetricsHandle,
    store: MemberStore,
    leader: LeaderClient,
}

impl fmt::Debug for MemberCluster {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("MemberCluster")
            .field("data_dir", &self.backups.data_dir)
            .finish_non_exhaustive()
    }
}

impl MemberCluster {
    pub(crate) fn new(
        data_dir: PathBuf,
        known_peers: KnownPeers,
        rpc: RpcHandler,
        metrics: MetricsHandle,
    ) -> Self {
        let leader = rpc.leader.clone();
        let store = MemberStore::new(leader.clone());
        let backups = BackupSource { data_dir, store: store.clone(), leader: leader.clone() };
        Self { backups, known_peers, rpc, metrics, store, leader }
    }

    async fn request_change(&self, request: LeaderRequest) -> Result<(), ClusterChangeError> {
        self.leader.call(request).await.map(drop)
    }
}

impl Cluster for MemberCluster {
    fn status(&self) -> BoxFuture<'_, Result<MemberStatus, Error>> {
        Box::pin(self.rpc.status())
    }

    fn check_health(
        &self,
    ) -> BoxFuture<'_, Result<Option<BTreeMap<MemberId, HealthCheckResult>>, Error>> {
        Box::pin(async move { self.rpc.cluster_health().await.map(Some) })
    }

    fn metrics(&self) -> Option<MemberMetrics> {
        Some(self.metrics.read())
    }

    fn watched_ranges(&self) -> Option<Vec<WatchedRange>> {
        Some(self.leader.watch_registry.read())
    }

    fn members(&self, consistency: Consistency) -> BoxFuture<'_, Result<Vec<MemberInfo>, Error>> {
        Box::pin(async move {
            let roster = MemberRoster::read(&self.store, consistency).await?;
            let view = self.leader.view().await?;
            let mut records: BTreeMap<_, _> = roster.records;
            let info = |id| {
                let record = records.remove(&id).unwrap_or_else(|| {
                    let KnownPeer { name, peer_urls, .. } =
                        self.known_peers.get(&id).cloned().unwrap_or_default();
                    MemberRecord { name, peer_urls, ..MemberRecord::default() }
                });
                MemberInfo {
                    id,
                    name: record.name,
                    peer_urls: record.peer_urls,
                    client_urls: record.client_urls,
                    is_learner: !view.membership.is_voter(id),
                }
            };
            Ok(view.membership.members().map(info).collect())
        })
    }

    fn add_member(
        &self,
        member: NewMember,
    ) -> BoxFuture<'_, Result<MemberInfo, ClusterChangeError>> {
        Box::pin(async move {
            match self.leader.call(LeaderRequest::AddMember(member)).await? {
                LeaderResponse::Member(member) => Ok(member),
                other => {
                    let reason = format!("unexpected response to adding a member: {other:?}");
                    Err(ClusterChangeError::Store(Error::Unknown { reason }))
                }
            }
        })
    }

    fn remove_member(&self, id: MemberId) -> BoxFuture<'_, Result<(), ClusterChangeError>> {
        Box::pin(self.request_change(LeaderRequest::RemoveMember(id)))
    }

    fn promote_member(&self, id: MemberId) -> BoxFuture<'_, Result<(), ClusterChangeError>> {
        Box::pin(self.request_change(LeaderRequest::PromoteMember(id)))
    }

    fn update_member(
        &self,
        id: MemberId,
        peer_urls: Vec<String>,
    ) -> BoxFuture<'_, Result<(), ClusterChangeError>> {
        Box::pin(async move {
            let result =
                self.request_change(LeaderRequest::UpdateMember(id, peer_urls.clone())).await;
            // The response is lost if the leader's own address changed, because this member closes
            // the old connection when it applies the update. Check the local record instead.
            if let Err(ClusterChangeError::Store(Error::Unknown { .. })) = result
                && let Ok(roster) = MemberRoster::read(&self.store, Consistency::Serializable).await
                && roster.records.get(&id).is_some_and(|record| record.peer_urls == peer_urls)
            {
                return Ok(());
            }
            result
        })
    }

    fn transfer_leadership(
        &self,
        to: Option<MemberId>,
    ) -> BoxFuture<'_, Result<MemberId, ClusterChangeError>> {
        Box::pin(async move {
            match self.leader.call(LeaderRequest::Transfer(to)).await? {
                LeaderResponse::Transferred(to) => Ok(to),
                other => {
                    let reason = format!("unexpected response to a leadership transfer: {other:?}");
                    Err(ClusterChangeError::Store(Error::Unknown { reason }))
                }
            }
        })
    }

    fn invite(&self, valid_for: Duration) -> BoxFuture<'_, Result<String, ClusterChangeError>> {
        Box::pin(admission::invite(&self.rpc, valid_for))
    }

    fn share_authority(&self, to: MemberId) -> BoxFuture<'_, Result<(), ClusterChangeError>> {
        Box::pin(authority::share(&self.rpc, to))
    }

    fn snapshot(&self) -> BoxFuture<'_, Result<SnapshotStream, Error>> {
        Box::pin(async move {
            match self.backups.log_end_without_quorum().await? {
                Some(_) => self.backups.stream_with_log().await,
                None => self.backups.stream_applied().await,
            }
        })
    }

    fn log_end_without_quorum(&self) -> BoxFuture<'_, Result<Option<LogPosition>, Error>> {
        Box::pin(self.backups.log_end_without_quorum())
    }

    fn snapshot_with_log(&self) -> BoxFuture<'_, Result<SnapshotStream, Error>> {
        Box::pin(self.backups.stream_with_log())
    }
}

//! A read-only `Cluster` implementation. Membership is changed with etcd's own tools.

use std::time::Duration;

use synod_base::{ClusterId, Digest, LogIndex, MemberId, Term};
use synod_etcd_proto::etcdserverpb as pb;
use synod_etcd_proto::etcdserverpb::Member;
use synod_store::{
    BoxFuture, Cluster, ClusterChangeError, Consistency, Error, MemberInfo, MemberStatus,
    NewMember, SnapshotStream,
};

use crate::EtcdStore;
use crate::error::{CallKind, store_error};

impl EtcdStore {
    /// Returns the cluster id and the members. Unlike the status, every user may request these.
    ///
    /// # Errors
    /// Fails if no member responds.
    pub async fn member_list(
        &self,
        consistency: Consistency,
    ) -> Result<(ClusterId, Vec<MemberInfo>), Error> {
        let linearizable = consistency != Consistency::Serializable;
        let request = pb::MemberListRequest { linearizable };
        let listed = self.connection.unary(request).await;
        let listed = listed.map_err(|status| store_error(CallKind::Read, &status))?;
        let mut members: Vec<_> = listed.members.into_iter().map(member_info).collect();
        members.sort_unstable_by_key(|member| member.id);
        Ok((ClusterId::new(listed.header.unwrap_or_default().cluster_id), members))
    }
}

impl Cluster for EtcdStore {
    fn status(&self) -> BoxFuture<'_, Result<MemberStatus, Error>> {
        Box::pin(async move {
            let result = self.connection.unary(pb::StatusRequest {}).await;
            let status = result.map_err(|status| store_error(CallKind::Read, &status))?;
            let header = status.header.unwrap_or_default();
            Ok(MemberStatus {
                cluster: ClusterId::new(header.cluster_id),
                id: MemberId::new(header.member_id),
                leader: Some(MemberId::new(status.leader)).filter(|leader| leader.get() != 0),
                term: Term::new(status.raft_term),
                committed: LogIndex::new(status.raft_index),
                applied: LogIndex::new(status.raft_applied_index),
                // etcd has no digest of its whole state.
                digest: Digest::default(),
                is_learner: status.is_learner,
                // etcd has no feature levels, and supports the operations of level 1.
                feature_level: 1,
            })
        })
    }

    fn members(&self, consistency: Consistency) -> BoxFuture<'_, Result<Vec<MemberInfo>, Error>> {
        Box::pin(async move { Ok(self.member_list(consistency).await?.1) })
    }

    fn add_member(&self, _: NewMember) -> BoxFuture<'_, Result<MemberInfo, ClusterChangeError>> {
        Box::pin(unsupported_change())
    }

    fn remove_member(&self, _: MemberId) -> BoxFuture<'_, Result<(), ClusterChangeError>> {
        Box::pin(unsupported_change())
    }

    fn promote_member(&self, _: MemberId) -> BoxFuture<'_, Result<(), ClusterChangeError>> {
        Box::pin(unsupported_change())
    }

    fn update_member(
        &self,
        _: MemberId,
        _: Vec<String>,
    ) -> BoxFuture<'_, Result<(), ClusterChangeError>> {
        Box::pin(unsupported_change())
    }

    fn transfer_leadership(
        &self,
        _: Option<MemberId>,
    ) -> BoxFuture<'_, Result<MemberId, ClusterChangeError>> {
        Box::pin(unsupported_change())
    }

    fn invite(&self, _: Duration) -> BoxFuture<'_, Result<String, ClusterChangeError>> {
        Box::pin(unsupported_change())
    }

    fn snapshot(&self) -> BoxFuture<'_, Result<SnapshotStream, Error>> {
        let feature = "snapshots of etcd; take them with `etcdctl snapshot save`";
        Box::pin(async { Err(Error::Unsupported { feature: feature.into() }) })
    }
}

async fn unsupported_change<T>() -> Result<T, ClusterChangeError> {
    let feature = "changing an etcd cluster; do it with `etcdctl member`";
    Err(Error::Unsupported { feature: feature.into() }.into())
}

fn member_info(member: Member) -> MemberInfo {
    MemberInfo {
        id: MemberId::new(member.id),
        name: member.name,
        peer_urls: member.peer_ur_ls,
        client_urls: member.client_ur_ls,
        is_learner: member.is_learner,
    }
}

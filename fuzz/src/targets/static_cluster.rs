//! A cluster of one member that never changes.

use std::time::Duration;

use synod_store::{
    BoxFuture, Cluster, ClusterChangeError, ClusterId, Consistency, Digest, Error, LogIndex,
    MemberId, MemberInfo, MemberStatus, NewMember, SnapshotStream, Term,
};

const MEMBER: MemberId = MemberId::new(1);

pub(super) struct StaticCluster;

fn reject_change<T: Send + 'static>() -> BoxFuture<'static, Result<T, ClusterChangeError>> {
    Box::pin(async { Err(ClusterChangeError::QuorumAtRisk) })
}

impl Cluster for StaticCluster {
    fn status(&self) -> BoxFuture<'_, Result<MemberStatus, Error>> {
        let status = MemberStatus {
            cluster: ClusterId::new(1),
            id: MEMBER,
            leader: Some(MEMBER),
            term: Term::new(1),
            committed: LogIndex::new(1),
            applied: LogIndex::new(1),
            digest: Digest::default(),
            is_learner: false,
            feature_level: 1,
        };
        Box::pin(async { Ok(status) })
    }

    fn members(&self, _: Consistency) -> BoxFuture<'_, Result<Vec<MemberInfo>, Error>> {
        Box::pin(async { Ok(vec![MemberInfo { id: MEMBER, ..MemberInfo::default() }]) })
    }

    fn add_member(&self, _: NewMember) -> BoxFuture<'_, Result<MemberInfo, ClusterChangeError>> {
        reject_change()
    }

    fn remove_member(&self, _: MemberId) -> BoxFuture<'_, Result<(), ClusterChangeError>> {
        reject_change()
    }

    fn promote_member(&self, _: MemberId) -> BoxFuture<'_, Result<(), ClusterChangeError>> {
        reject_change()
    }

    fn update_member(
        &self,
        _: MemberId,
        _: Vec<String>,
    ) -> BoxFuture<'_, Result<(), ClusterChangeError>> {
        reject_change()
    }

    fn transfer_leadership(
        &self,
        _: Option<MemberId>,
    ) -> BoxFuture<'_, Result<MemberId, ClusterChangeError>> {
        reject_change()
    }

    fn invite(&self, _: Duration) -> BoxFuture<'_, Result<String, ClusterChangeError>> {
        reject_change()
    }

    fn snapshot(&self) -> BoxFuture<'_, Result<SnapshotStream, Error>> {
        Box::pin(async { Err(Error::Busy) })
    }
}

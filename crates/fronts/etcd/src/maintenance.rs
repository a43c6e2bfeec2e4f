//! etcd's Maintenance service.

mod hash;
mod snapshot;

use synod_access::RequiredAccess;
use synod_etcd_proto::etcdserverpb::alarm_request::AlarmAction;
use synod_etcd_proto::etcdserverpb::downgrade_request::DowngradeAction;
use synod_etcd_proto::etcdserverpb::{
    AlarmMember, AlarmRequest, AlarmResponse, AlarmType, DefragmentRequest, DefragmentResponse,
    DowngradeInfo, DowngradeRequest, DowngradeResponse, MoveLeaderRequest, MoveLeaderResponse,
    StatusRequest, StatusResponse,
};
use synod_store::{ClusterChangeError, MemberId};

use crate::call::{CallContext, UnaryCall};
use crate::convert::signed;
use crate::{Error, unverified};

impl UnaryCall for StatusRequest {
    type Response = StatusResponse;

    fn access(&self) -> RequiredAccess {
        RequiredAccess::Keys(Vec::new())
    }

    async fn serve(self, ctx: &CallContext) -> Result<StatusResponse, Error> {
        let status = ctx.cluster.status().await?;
        let stats = ctx.store.stats(ctx.keyspace).await?;
        // The store has no fragmentation, so its total size equals the size in use.
        let size = signed(stats.live_bytes + stats.history_bytes);
        let mut errors = Vec::new();
        if status.leader.is_none() {
            errors.push(Error::NoLeader.text().to_owned());
        }
        if ctx.is_full().await? {
            errors.push(format!("memberID:{} alarm:NOSPACE ", status.id.get()));
        }
        Ok(StatusResponse {
            header: Some(ctx.status_cache.header_at(stats.revision)),
            version: unverified::mark_version(&*ctx.cluster, &ctx.options.version),
            db_size: size,
            leader: status.leader.map_or(0, MemberId::get),
            raft_index: status.committed.get(),
            raft_term: status.term.get(),
            raft_applied_index: status.applied.get(),
            errors,
            db_size_in_use: size,
            is_learner: status.is_learner,
            storage_version: ctx.options.cluster_version(),
            db_size_quota: signed(stats.quota_bytes),
            downgrade_info: Some(DowngradeInfo::default()),
        })
    }
}

impl UnaryCall for DefragmentRequest {
    type Response = DefragmentResponse;

    fn access(&self) -> RequiredAccess {
        RequiredAccess::Administer
    }

    /// Does nothing, because compacted history is freed automatically.
    async fn serve(self, _: &CallContext) -> Result<DefragmentResponse, Error> {
        Ok(DefragmentResponse { header: None })
    }
}

impl UnaryCall for AlarmRequest {
    type Response = AlarmResponse;

    fn access(&self) -> RequiredAccess {
        match self.action() {
            AlarmAction::Get => RequiredAccess::Keys(Vec::new()),
            AlarmAction::Activate | AlarmAction::Deactivate => RequiredAccess::Administer,
        }
    }

    async fn serve(self, ctx: &CallContext) -> Result<AlarmResponse, Error> {
        let was_full = ctx.is_full().await?;
        let selects_no_space = matches!(self.alarm(), AlarmType::None | AlarmType::Nospace);
        let is_reported = match self.action() {
            AlarmAction::Activate => return Err(Error::NotCapable),
            AlarmAction::Deactivate if selects_no_space => {
                ctx.alarm.disarm();
                was_full
            }
            AlarmAction::Deactivate => false,
            AlarmAction::Get => was_full && selects_no_space,
        };
        let header = ctx.status_cache.header();
        let full = AlarmMember { member_id: header.member_id, alarm: AlarmType::Nospace.into() };
        let alarms = if is_reported { vec![full] } else { Vec::new() };
        Ok(AlarmResponse { header: Some(header), alarms })
    }
}

impl UnaryCall for MoveLeaderRequest {
    type Response = MoveLeaderResponse;

    fn access(&self) -> RequiredAccess {
        RequiredAccess::Administer
    }

    async fn serve(self, ctx: &CallContext) -> Result<MoveLeaderResponse, Error> {
        let target = MemberId::new(self.target_id);
        match ctx.cluster.transfer_leadership(Some(target)).await {
            Ok(_) => Ok(MoveLeaderResponse { header: None }),
            Err(ClusterChangeError::MemberNotFound(_)) => Err(Error::BadLeaderTransferee),
            Err(error) => Err(error.into()),
        }
    }
}

impl UnaryCall for DowngradeRequest {
    type Response = DowngradeResponse;

    fn access(&self) -> RequiredAccess {
        RequiredAccess::Administer
    }

    /// Always fails, because no etcd version can read Synod's data.
    async fn serve(self, _: &CallContext) -> Result<DowngradeResponse, Error> {
        match self.action() {
            DowngradeAction::Cancel => Err(Error::DowngradeNone),
            DowngradeAction::Enable | DowngradeAction::Validate => {
                let mut parts = self.version.split('.');
                let is_version = parts.clone().count() <= 3
                    && parts.clone().count() >= 2
                    && parts.all(|part| part.parse::<u32>().is_ok());
                match is_version {
                    true => Err(Error::DowngradeInvalidTarget),
                    false => Err(Error::DowngradeWrongFormat),
                }
            }
        }
    }
}

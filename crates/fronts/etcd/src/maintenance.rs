//! What operators ask of a member.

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

use crate::call::{Call, Shared};
use crate::convert::signed;
use crate::{Error, unverified};

impl Call for StatusRequest {
    type Answer = StatusResponse;

    fn access(&self) -> RequiredAccess {
        RequiredAccess::Keys(Vec::new())
    }

    async fn serve(self, shared: &Shared) -> Result<StatusResponse, Error> {
        let status = shared.cluster.status().await?;
        let stats = shared.store.stats(shared.keyspace).await?;
        // Nothing waits to be defragmented: what is held is in use.
        let size = signed(stats.live_bytes + stats.history_bytes);
        let mut errors = Vec::new();
        if status.leader.is_none() {
            errors.push(Error::NoLeader.text().to_owned());
        }
        if shared.is_full().await? {
            errors.push(format!("memberID:{} alarm:NOSPACE ", status.id.get()));
        }
        Ok(StatusResponse {
            header: Some(shared.standing.header_at(stats.revision)),
            version: unverified::version(&*shared.cluster, &shared.options.version),
            db_size: size,
            leader: status.leader.map_or(0, MemberId::get),
            raft_index: status.committed.get(),
            raft_term: status.term.get(),
            raft_applied_index: status.applied.get(),
            errors,
            db_size_in_use: size,
            is_learner: status.is_learner,
            storage_version: shared.options.cluster_version(),
            db_size_quota: signed(stats.quota_bytes),
            downgrade_info: Some(DowngradeInfo::default()),
        })
    }
}

impl Call for DefragmentRequest {
    type Answer = DefragmentResponse;

    fn access(&self) -> RequiredAccess {
        RequiredAccess::Administer
    }

    /// There is nothing to do, ever: compacted history is freed as it goes.
    async fn serve(self, _: &Shared) -> Result<DefragmentResponse, Error> {
        Ok(DefragmentResponse { header: None })
    }
}

impl Call for AlarmRequest {
    type Answer = AlarmResponse;

    fn access(&self) -> RequiredAccess {
        match self.action() {
            AlarmAction::Get => RequiredAccess::Keys(Vec::new()),
            AlarmAction::Activate | AlarmAction::Deactivate => RequiredAccess::Administer,
        }
    }

    async fn serve(self, shared: &Shared) -> Result<AlarmResponse, Error> {
        let was_full = shared.is_full().await?;
        let is_ours = matches!(self.alarm(), AlarmType::None | AlarmType::Nospace);
        let is_told = match self.action() {
            AlarmAction::Activate => return Err(Error::NotCapable),
            AlarmAction::Deactivate if is_ours => {
                shared.alarm.disarm();
                was_full
            }
            AlarmAction::Deactivate => false,
            AlarmAction::Get => was_full && is_ours,
        };
        let header = shared.standing.header();
        let full = AlarmMember { member_id: header.member_id, alarm: AlarmType::Nospace.into() };
        let alarms = if is_told { vec![full] } else { Vec::new() };
        Ok(AlarmResponse { header: Some(header), alarms })
    }
}

impl Call for MoveLeaderRequest {
    type Answer = MoveLeaderResponse;

    fn access(&self) -> RequiredAccess {
        RequiredAccess::Administer
    }

    async fn serve(self, shared: &Shared) -> Result<MoveLeaderResponse, Error> {
        let target = MemberId::new(self.target_id);
        match shared.cluster.transfer_leadership(Some(target)).await {
            Ok(_) => Ok(MoveLeaderResponse { header: None }),
            Err(ClusterChangeError::MemberNotFound(_)) => Err(Error::BadLeaderTransferee),
            Err(error) => Err(error.into()),
        }
    }
}

impl Call for DowngradeRequest {
    type Answer = DowngradeResponse;

    fn access(&self) -> RequiredAccess {
        RequiredAccess::Administer
    }

    /// The data is Synod's: there is no version of etcd that it could be handed to.
    async fn serve(self, _: &Shared) -> Result<DowngradeResponse, Error> {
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

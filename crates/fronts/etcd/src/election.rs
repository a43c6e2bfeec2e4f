//! etcd's Election service. An election is a lock whose key stores the leader's value.

use std::sync::Arc;

use futures_util::Stream;
use futures_util::stream::unfold;
use synod_access::{KeyAccess, RequiredAccess};
use synod_coordination::{LeaderObserver, QueueEntry, leader, proclaim, queue_range, release};
use synod_etcd_proto::v3electionpb::{
    CampaignRequest, CampaignResponse, LeaderKey, LeaderRequest, LeaderResponse, ProclaimRequest,
    ProclaimResponse, ResignRequest, ResignResponse,
};
use synod_store::{KeyRange, RangeResponse, Revision};
use tonic::Status;

use crate::call::{CallContext, StreamCall, UnaryCall};
use crate::convert::{
    attach_access, key_value, lease, lease_number, revision, revision_number, shared_bytes,
    stored_bytes,
};
use crate::{Error, EtcdFrontOptions, queue};

impl UnaryCall for CampaignRequest {
    type Response = CampaignResponse;

    fn access(&self) -> RequiredAccess {
        queue::access(&self.name, self.lease)
    }

    async fn serve(self, ctx: &CallContext) -> Result<CampaignResponse, Error> {
        let value = stored_bytes(&self.value);
        let mut entry = QueueEntry::join(ctx, &self.name, lease(self.lease), value).await?;
        let header = ctx.status_cache.header_at(entry.wait().await?);
        let leader = LeaderKey {
            name: self.name,
            key: shared_bytes(&entry.key),
            rev: revision_number(entry.create_revision),
            lease: lease_number(entry.lease),
        };
        Ok(CampaignResponse { header: Some(header), leader: Some(leader) })
    }
}

impl UnaryCall for ProclaimRequest {
    type Response = ProclaimResponse;

    fn check(&self, _: &EtcdFrontOptions) -> Result<(), Error> {
        check_leader_key(self.leader.as_ref())
    }

    fn access(&self) -> RequiredAccess {
        let mut access = leader_key_access(self.leader.as_ref());
        // The new value is attached to the lease in the request.
        access.extend(self.leader.as_ref().and_then(|leader| attach_access(leader.lease)));
        RequiredAccess::Keys(access)
    }

    async fn serve(self, ctx: &CallContext) -> Result<ProclaimResponse, Error> {
        let leader = self.leader.unwrap_or_default();
        let lease = lease(leader.lease).ok_or(Error::LeaseNotFound)?;
        let (key, created) = (stored_bytes(&leader.key), create_revision(&leader));
        let written_at = proclaim(ctx, key, created, lease, stored_bytes(&self.value)).await?;
        let written_at = written_at.ok_or(Error::ElectionNotLeader)?;
        Ok(ProclaimResponse { header: Some(ctx.status_cache.header_at(written_at)) })
    }
}

impl UnaryCall for ResignRequest {
    type Response = ResignResponse;

    fn check(&self, _: &EtcdFrontOptions) -> Result<(), Error> {
        check_leader_key(self.leader.as_ref())
    }

    fn access(&self) -> RequiredAccess {
        RequiredAccess::Keys(leader_key_access(self.leader.as_ref()))
    }

    /// Also succeeds if the caller is no longer the leader.
    async fn serve(self, ctx: &CallContext) -> Result<ResignResponse, Error> {
        let leader = self.leader.unwrap_or_default();
        let (key, created) = (stored_bytes(&leader.key), create_revision(&leader));
        let released = release(ctx, key, created).await?;
        let header = released.map_or_else(
            || ctx.status_cache.header(),
            |revision| ctx.status_cache.header_at(revision),
        );
        Ok(ResignResponse { header: Some(header) })
    }
}

impl UnaryCall for LeaderRequest {
    type Response = LeaderResponse;

    fn access(&self) -> RequiredAccess {
        RequiredAccess::Keys(vec![KeyAccess::Read(queue_range(&self.name))])
    }

    async fn serve(self, ctx: &CallContext) -> Result<LeaderResponse, Error> {
        let leader_range = leader(ctx, &self.name).await?;
        leader_response(ctx, &leader_range).ok_or(Error::ElectionNoLeader)
    }
}

impl StreamCall for LeaderRequest {
    type Response = LeaderResponse;

    fn access(&self) -> RequiredAccess {
        UnaryCall::access(self)
    }

    fn open(
        self,
        ctx: Arc<CallContext>,
    ) -> impl Stream<Item = Result<LeaderResponse, Status>> + Send + 'static {
        let observer = LeaderObserver::new(stored_bytes(&self.name));
        unfold(Some((observer, ctx)), |state| async {
            let (mut observer, ctx) = state?;
            let leader_range = observer.next(&*ctx).await;
            match leader_range.and_then(|leader_range| {
                leader_response(&ctx, &leader_range).ok_or(Error::Internal)
            }) {
                Ok(leader) => Some((Ok(leader), Some((observer, ctx)))),
                Err(error) => Some((Err(error.into()), None)),
            }
        })
    }
}

fn leader_response(ctx: &CallContext, leader_range: &RangeResponse) -> Option<LeaderResponse> {
    let kv = Some(key_value(leader_range.kvs.first()?));
    Some(LeaderResponse { header: Some(ctx.status_cache.header_at(leader_range.revision)), kv })
}

fn check_leader_key(leader: Option<&LeaderKey>) -> Result<(), Error> {
    match leader {
        None => Err(Error::ElectionLeaderMissing),
        Some(leader) if leader.key.is_empty() => Err(Error::EmptyKey),
        // A key that was never created cannot prove leadership.
        Some(leader) if leader.rev <= 0 => Err(Error::ElectionNotLeader),
        Some(_) => Ok(()),
    }
}

/// Returns read and write access to the leader's key, which is compared and then written.
fn leader_key_access(leader: Option<&LeaderKey>) -> Vec<KeyAccess> {
    let key = KeyRange::Key(leader.map(|leader| stored_bytes(&leader.key)).unwrap_or_default());
    vec![KeyAccess::Read(key.clone()), KeyAccess::Write(key)]
}

fn create_revision(leader: &LeaderKey) -> Revision {
    revision(leader.rev).unwrap_or_default()
}

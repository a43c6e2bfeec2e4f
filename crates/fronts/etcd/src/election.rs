//! Elections that the server runs for a client: a lock whose key says who has it.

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

use crate::call::{Call, Shared, StreamCall};
use crate::convert::{
    attach_access, key_value, lease, lease_number, revision, revision_number,
    shared as shared_bytes, stored,
};
use crate::{Error, Options, queue};

impl Call for CampaignRequest {
    type Answer = CampaignResponse;

    fn access(&self) -> RequiredAccess {
        queue::access(&self.name, self.lease)
    }

    async fn serve(self, shared: &Shared) -> Result<CampaignResponse, Error> {
        let value = stored(&self.value);
        let mut entry = QueueEntry::join(shared, &self.name, lease(self.lease), value).await?;
        let header = shared.standing.header_at(entry.wait().await?);
        let leader = LeaderKey {
            name: self.name,
            key: shared_bytes(&entry.key),
            rev: revision_number(entry.created),
            lease: lease_number(entry.lease),
        };
        Ok(CampaignResponse { header: Some(header), leader: Some(leader) })
    }
}

impl Call for ProclaimRequest {
    type Answer = ProclaimResponse;

    fn check(&self, _: &Options) -> Result<(), Error> {
        check(self.leader.as_ref())
    }

    fn access(&self) -> RequiredAccess {
        let mut access = access(self.leader.as_ref());
        // The new value comes with the lease that the client names.
        access.extend(self.leader.as_ref().and_then(|leader| attach_access(leader.lease)));
        RequiredAccess::Keys(access)
    }

    async fn serve(self, shared: &Shared) -> Result<ProclaimResponse, Error> {
        let leader = self.leader.unwrap_or_default();
        let lease = lease(leader.lease).ok_or(Error::LeaseNotFound)?;
        let (key, created) = (stored(&leader.key), created(&leader));
        let at = proclaim(shared, key, created, lease, stored(&self.value)).await?;
        let at = at.ok_or(Error::ElectionNotLeader)?;
        Ok(ProclaimResponse { header: Some(shared.standing.header_at(at)) })
    }
}

impl Call for ResignRequest {
    type Answer = ResignResponse;

    fn check(&self, _: &Options) -> Result<(), Error> {
        check(self.leader.as_ref())
    }

    fn access(&self) -> RequiredAccess {
        RequiredAccess::Keys(access(self.leader.as_ref()))
    }

    /// Who leads no more has resigned.
    async fn serve(self, shared: &Shared) -> Result<ResignResponse, Error> {
        let leader = self.leader.unwrap_or_default();
        let (key, created) = (stored(&leader.key), created(&leader));
        let left = release(shared, key, created).await?;
        let header =
            left.map_or_else(|| shared.standing.header(), |at| shared.standing.header_at(at));
        Ok(ResignResponse { header: Some(header) })
    }
}

impl Call for LeaderRequest {
    type Answer = LeaderResponse;

    fn access(&self) -> RequiredAccess {
        RequiredAccess::Keys(vec![KeyAccess::Read(queue_range(&self.name))])
    }

    async fn serve(self, shared: &Shared) -> Result<LeaderResponse, Error> {
        let found = leader(shared, &self.name).await?;
        answer(shared, &found).ok_or(Error::ElectionNoLeader)
    }
}

impl StreamCall for LeaderRequest {
    type Answer = LeaderResponse;

    fn access(&self) -> RequiredAccess {
        Call::access(self)
    }

    fn open(
        self,
        shared: Arc<Shared>,
    ) -> impl Stream<Item = Result<LeaderResponse, Status>> + Send + 'static {
        let observer = LeaderObserver::new(stored(&self.name));
        unfold(Some((observer, shared)), |state| async {
            let (mut observer, shared) = state?;
            let found = observer.next(&*shared).await;
            match found.and_then(|found| answer(&shared, &found).ok_or(Error::Internal)) {
                Ok(leader) => Some((Ok(leader), Some((observer, shared)))),
                Err(error) => Some((Err(error.into()), None)),
            }
        })
    }
}

fn answer(shared: &Shared, found: &RangeResponse) -> Option<LeaderResponse> {
    let kv = Some(key_value(found.kvs.first()?));
    Some(LeaderResponse { header: Some(shared.standing.header_at(found.revision)), kv })
}

fn check(leader: Option<&LeaderKey>) -> Result<(), Error> {
    match leader {
        None => Err(Error::ElectionLeaderMissing),
        Some(leader) if leader.key.is_empty() => Err(Error::EmptyKey),
        // A key that never was created is nobody's proof.
        Some(leader) if leader.rev <= 0 => Err(Error::ElectionNotLeader),
        Some(_) => Ok(()),
    }
}

/// The leader's key is compared with what the client knows of it, and written.
fn access(leader: Option<&LeaderKey>) -> Vec<KeyAccess> {
    let key = KeyRange::Key(leader.map(|leader| stored(&leader.key)).unwrap_or_default());
    vec![KeyAccess::Read(key.clone()), KeyAccess::Write(key)]
}

fn created(leader: &LeaderKey) -> Revision {
    revision(leader.rev).unwrap_or_default()
}

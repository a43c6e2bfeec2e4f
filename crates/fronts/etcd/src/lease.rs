//! Leases.

use std::sync::Arc;
use std::time::Duration;

use futures_util::stream::unfold;
use futures_util::{Stream, StreamExt};
use synod_access::{KeyAccess, Permit, RequiredAccess};
use synod_etcd_proto::etcdserverpb::{
    LeaseGrantRequest, LeaseGrantResponse, LeaseKeepAliveRequest, LeaseKeepAliveResponse,
    LeaseLeasesRequest, LeaseLeasesResponse, LeaseRevokeRequest, LeaseRevokeResponse, LeaseStatus,
    LeaseTimeToLiveRequest, LeaseTimeToLiveResponse,
};
use synod_keyspace::{Command, CommandOutcome, Error as Refusal, RequestOrigin};
use synod_store::{Error as StoreError, KeyRange, LeaseId};
use tonic::Status;

use crate::Error;
use crate::call::{Call, Requests, Shared};
use crate::caller::Caller;
use crate::convert::{lease, lease_number, shared as shared_bytes, signed};

/// The longest time to live that is accepted, in seconds.
const TTL_MAX: i64 = 9_000_000_000;

/// What a lease that does not live is said to have left.
const GONE: i64 = -1;

impl Call for LeaseGrantRequest {
    type Answer = LeaseGrantResponse;

    fn access(&self) -> RequiredAccess {
        RequiredAccess::Keys(Vec::new())
    }

    async fn serve(self, shared: &Shared) -> Result<LeaseGrantResponse, Error> {
        if self.ttl > TTL_MAX {
            return Err(Error::LeaseTtlTooLarge);
        }
        let ttl = Duration::from_secs(u64::try_from(self.ttl).unwrap_or(0));
        let ttl = ttl.max(shared.options.lease_ttl_min);
        let granted = shared.store.lease_grant(lease(self.id), ttl).await?;
        Ok(LeaseGrantResponse {
            header: Some(shared.standing.header()),
            id: lease_number(granted.id),
            ttl: seconds(granted.ttl),
            error: String::new(),
        })
    }
}

impl Call for LeaseRevokeRequest {
    type Answer = LeaseRevokeResponse;

    fn access(&self) -> RequiredAccess {
        RequiredAccess::Keys(lease(self.id).map(KeyAccess::WriteAttached).into_iter().collect())
    }

    async fn serve(self, shared: &Shared) -> Result<LeaseRevokeResponse, Error> {
        revoke(shared, lease(self.id).ok_or(Error::LeaseNotFound)?).await?;
        // The lease's keys went with it, in a revision of their own.
        let revision = shared.store.stats(shared.keyspace).await?.revision;
        Ok(LeaseRevokeResponse { header: Some(shared.standing.header_at(revision)) })
    }
}

/// Ends a lease, and for callers who may not delete every key only together with the keys that they were
/// permitted to delete: another may have been attached since.
async fn revoke(shared: &Shared, id: LeaseId) -> Result<(), Error> {
    let mut permit = shared.permit.clone();
    while let Some(keys) = permit.writable_keys() {
        let keys = keys.into_iter().map(|key| (shared.keyspace, key)).collect();
        let compares = vec![shared.auth.guard(&permit)];
        let revoke = Command::LeaseRevokeIf { id, keys, compares };
        match shared.store.apply_once(RequestOrigin::default(), revoke).await {
            Ok(CommandOutcome::LeaseRevoked(_)) => return Ok(()),
            Ok(_) => {}
            // Some members still run a release that can only revoke without a condition.
            Err(StoreError::Rejected(Refusal::FeatureLevel { .. })) => break,
            Err(error) => return Err(error.into()),
        }
        let access = RequiredAccess::Keys(vec![KeyAccess::WriteAttached(id)]);
        permit = shared.auth.reauthorize(&permit, access).await?;
    }
    Ok(shared.store.lease_revoke(id).await?)
}

impl Call for LeaseTimeToLiveRequest {
    type Answer = LeaseTimeToLiveResponse;

    fn access(&self) -> RequiredAccess {
        let named = lease(self.id).filter(|_| self.keys);
        RequiredAccess::Keys(named.map(KeyAccess::ReadAttached).into_iter().collect())
    }

    async fn serve(self, shared: &Shared) -> Result<LeaseTimeToLiveResponse, Error> {
        let mut answer = LeaseTimeToLiveResponse {
            header: Some(shared.standing.header()),
            id: self.id,
            ttl: GONE,
            ..LeaseTimeToLiveResponse::default()
        };
        let Some(id) = lease(self.id) else { return Ok(answer) };
        let Some(status) = found(shared.store.lease_status(id).await)? else { return Ok(answer) };
        // What another member has written for it a moment ago counts, too.
        let revision = shared.store.stats(shared.keyspace).await?.revision;
        answer.header = Some(shared.standing.header_at(revision));
        answer.ttl = seconds(status.remaining);
        answer.granted_ttl = seconds(status.ttl);
        if self.keys {
            let attached = found(shared.store.lease_keys(id).await)?.unwrap_or_default();
            let ours = attached.iter().filter(|attached| attached.keyspace == shared.keyspace);
            // They may be others than those that were asked about.
            let read = ours.clone().map(|ours| KeyAccess::Read(KeyRange::Key(ours.key.clone())));
            shared.auth.check(&shared.permit, &RequiredAccess::Keys(read.collect()))?;
            answer.keys = ours.map(|attached| shared_bytes(&attached.key)).collect();
        }
        Ok(answer)
    }
}

impl Call for LeaseLeasesRequest {
    type Answer = LeaseLeasesResponse;

    fn access(&self) -> RequiredAccess {
        RequiredAccess::Keys(Vec::new())
    }

    async fn serve(self, shared: &Shared) -> Result<LeaseLeasesResponse, Error> {
        let leases = shared.store.leases().await?;
        let leases = leases.into_iter().map(|id| LeaseStatus { id: lease_number(id) }).collect();
        Ok(LeaseLeasesResponse { header: Some(shared.standing.header()), leases })
    }
}

/// Renews a lease for each request, in order.
pub(crate) fn keep_alive(
    shared: Arc<Shared>,
    caller: Caller,
    requests: Requests<LeaseKeepAliveRequest>,
) -> impl Stream<Item = Result<LeaseKeepAliveResponse, Status>> + Send + use<> {
    let renewals = Renewals { shared, caller, permit: None, requests };
    unfold(Some(renewals), |renewals| async {
        let mut renewals = renewals?;
        match renewals.next().await? {
            Ok(answer) => Some((Ok(answer), Some(renewals))),
            Err(status) => Some((Err(status), None)),
        }
    })
}

struct Renewals {
    shared: Arc<Shared>,
    caller: Caller,
    /// What the caller was allowed with its first request.
    permit: Option<Permit>,
    requests: Requests<LeaseKeepAliveRequest>,
}

impl Renewals {
    async fn next(&mut self) -> Option<Result<LeaseKeepAliveResponse, Status>> {
        let Self { shared, caller, requests, .. } = self;
        let request = tokio::select! {
            request = requests.next() => request?,
            () = shared.standing.leaderless(shared.options.leaderless_max), if caller.requires_leader() => {
                Err(Error::NoLeader.into())
            }
            () = shared.tasks.cancelled() => Err(Error::Stopped.into()),
        };
        match request {
            Ok(request) => Some(self.renew(request.id).await.map_err(Status::from)),
            Err(status) => Some(Err(status)),
        }
    }

    async fn renew(&mut self, lease: i64) -> Result<LeaseKeepAliveResponse, Error> {
        let auth = &self.shared.auth;
        match &self.permit {
            Some(permit) => auth.revalidate(permit)?,
            None => {
                let access = || RequiredAccess::Keys(Vec::new());
                self.permit = Some(auth.permit(&self.caller, &access).await?);
            }
        }
        renew(&self.shared, lease).await
    }
}

async fn renew(shared: &Shared, number: i64) -> Result<LeaseKeepAliveResponse, Error> {
    // Before the renewal: a client must not see it succeed at a revision at which the lease's keys
    // are gone already.
    let header = Some(shared.standing.header());
    let status = match lease(number) {
        Some(id) => found(shared.store.lease_keep_alive(id).await)?,
        None => None,
    };
    Ok(LeaseKeepAliveResponse { header, id: number, ttl: status.map_or(0, |s| seconds(s.ttl)) })
}

/// A lease that does not live is an answer here, not an error.
fn found<T>(result: Result<T, StoreError>) -> Result<Option<T>, Error> {
    match result {
        Ok(found) => Ok(Some(found)),
        Err(StoreError::Rejected(Refusal::LeaseNotFound(_))) => Ok(None),
        Err(error) => Err(error.into()),
    }
}

fn seconds(duration: Duration) -> i64 {
    signed(duration.as_secs())
}

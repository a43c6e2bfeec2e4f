//! etcd's Lease service.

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
use synod_keyspace::{Command, CommandOutcome, Error as KeyspaceError, RequestOrigin};
use synod_store::{Error as StoreError, KeyRange, LeaseId};
use tonic::Status;

use crate::Error;
use crate::call::{CallContext, RequestStream, UnaryCall};
use crate::caller::CallerInfo;
use crate::convert::{lease, lease_number, shared_bytes, signed};

/// The longest time to live that is accepted, in seconds.
const TTL_MAX: i64 = 9_000_000_000;

/// The TTL reported for an expired or unknown lease.
const TTL_NOT_FOUND: i64 = -1;

impl UnaryCall for LeaseGrantRequest {
    type Response = LeaseGrantResponse;

    fn access(&self) -> RequiredAccess {
        RequiredAccess::Keys(Vec::new())
    }

    async fn serve(self, ctx: &CallContext) -> Result<LeaseGrantResponse, Error> {
        if self.ttl > TTL_MAX {
            return Err(Error::LeaseTtlTooLarge);
        }
        let ttl = Duration::from_secs(u64::try_from(self.ttl).unwrap_or(0));
        let ttl = ttl.max(ctx.options.lease_ttl_min);
        let granted = ctx.store.lease_grant(lease(self.id), ttl).await?;
        Ok(LeaseGrantResponse {
            header: Some(ctx.status_cache.header()),
            id: lease_number(granted.id),
            ttl: seconds(granted.ttl),
            error: String::new(),
        })
    }
}

impl UnaryCall for LeaseRevokeRequest {
    type Response = LeaseRevokeResponse;

    fn access(&self) -> RequiredAccess {
        RequiredAccess::Keys(lease(self.id).map(KeyAccess::WriteAttached).into_iter().collect())
    }

    async fn serve(self, ctx: &CallContext) -> Result<LeaseRevokeResponse, Error> {
        revoke(ctx, lease(self.id).ok_or(Error::LeaseNotFound)?).await?;
        // Fetch the revision for the header, because deleting the lease's keys created a new one.
        let revision = ctx.store.stats(ctx.keyspace).await?.revision;
        Ok(LeaseRevokeResponse { header: Some(ctx.status_cache.header_at(revision)) })
    }
}

/// Revokes a lease. For a caller with limited write access, the revocation is conditional on the
/// keys that were authorized, because another key may have been attached since.
async fn revoke(ctx: &CallContext, id: LeaseId) -> Result<(), Error> {
    let mut permit = ctx.permit.clone();
    while let Some(keys) = permit.writable_keys() {
        let keys = keys.into_iter().map(|key| (ctx.keyspace, key)).collect();
        let compares = vec![ctx.auth.no_revocation_compare(&permit)];
        let revoke = Command::LeaseRevokeIf { id, keys, compares };
        match ctx.store.apply_once(RequestOrigin::default(), revoke).await {
            Ok(CommandOutcome::LeaseRevoked(_)) => return Ok(()),
            Ok(_) => {}
            // Some members still run a release that can only revoke without a condition.
            Err(StoreError::Rejected(KeyspaceError::FeatureLevelTooLow { .. })) => break,
            Err(error) => return Err(error.into()),
        }
        let access = RequiredAccess::Keys(vec![KeyAccess::WriteAttached(id)]);
        permit = ctx.auth.reauthorize(&permit, access).await?;
    }
    Ok(ctx.store.lease_revoke(id).await?)
}

impl UnaryCall for LeaseTimeToLiveRequest {
    type Response = LeaseTimeToLiveResponse;

    fn access(&self) -> RequiredAccess {
        let lease_id = lease(self.id).filter(|_| self.keys);
        RequiredAccess::Keys(lease_id.map(KeyAccess::ReadAttached).into_iter().collect())
    }

    async fn serve(self, ctx: &CallContext) -> Result<LeaseTimeToLiveResponse, Error> {
        let mut response = LeaseTimeToLiveResponse {
            header: Some(ctx.status_cache.header()),
            id: self.id,
            ttl: TTL_NOT_FOUND,
            ..LeaseTimeToLiveResponse::default()
        };
        let Some(id) = lease(self.id) else { return Ok(response) };
        let Some(status) = none_if_missing(ctx.store.lease_status(id).await)? else {
            return Ok(response);
        };
        // Fetch the revision, so that it covers recent writes through other members.
        let revision = ctx.store.stats(ctx.keyspace).await?.revision;
        response.header = Some(ctx.status_cache.header_at(revision));
        response.ttl = seconds(status.remaining);
        response.granted_ttl = seconds(status.ttl);
        if self.keys {
            let attached = none_if_missing(ctx.store.lease_keys(id).await)?.unwrap_or_default();
            let visible = attached.iter().filter(|attached| attached.keyspace == ctx.keyspace);
            // The attached keys may have changed since the call was authorized.
            let read =
                visible.clone().map(|visible| KeyAccess::Read(KeyRange::Key(visible.key.clone())));
            ctx.auth.check(&ctx.permit, &RequiredAccess::Keys(read.collect()))?;
            response.keys = visible.map(|attached| shared_bytes(&attached.key)).collect();
        }
        Ok(response)
    }
}

impl UnaryCall for LeaseLeasesRequest {
    type Response = LeaseLeasesResponse;

    fn access(&self) -> RequiredAccess {
        RequiredAccess::Keys(Vec::new())
    }

    async fn serve(self, ctx: &CallContext) -> Result<LeaseLeasesResponse, Error> {
        let leases = ctx.store.leases().await?;
        let leases = leases.into_iter().map(|id| LeaseStatus { id: lease_number(id) }).collect();
        Ok(LeaseLeasesResponse { header: Some(ctx.status_cache.header()), leases })
    }
}

/// Renews a lease for each request, in order.
pub(crate) fn keep_alive(
    ctx: Arc<CallContext>,
    caller: CallerInfo,
    requests: RequestStream<LeaseKeepAliveRequest>,
) -> impl Stream<Item = Result<LeaseKeepAliveResponse, Status>> + Send + use<> {
    let stream = KeepAliveStream { ctx, caller, permit: None, requests };
    unfold(Some(stream), |stream| async {
        let mut stream = stream?;
        match stream.next().await? {
            Ok(response) => Some((Ok(response), Some(stream))),
            Err(status) => Some((Err(status), None)),
        }
    })
}

struct KeepAliveStream {
    ctx: Arc<CallContext>,
    caller: CallerInfo,
    /// The permit issued for the first request.
    permit: Option<Permit>,
    requests: RequestStream<LeaseKeepAliveRequest>,
}

impl KeepAliveStream {
    async fn next(&mut self) -> Option<Result<LeaseKeepAliveResponse, Status>> {
        let Self { ctx, caller, requests, .. } = self;
        let request = tokio::select! {
            request = requests.next() => request?,
            () = ctx.status_cache.wait_for_leader_loss(ctx.options.leaderless_max), if caller.requires_leader() => {
                Err(Error::NoLeader.into())
            }
            () = ctx.tasks.cancelled() => Err(Error::Stopped.into()),
        };
        match request {
            Ok(request) => Some(self.renew(request.id).await.map_err(Status::from)),
            Err(status) => Some(Err(status)),
        }
    }

    async fn renew(&mut self, lease: i64) -> Result<LeaseKeepAliveResponse, Error> {
        let auth = &self.ctx.auth;
        match &self.permit {
            Some(permit) => auth.revalidate(permit)?,
            None => {
                let access = || RequiredAccess::Keys(Vec::new());
                self.permit = Some(auth.permit(&self.caller, &access).await?);
            }
        }
        renew(&self.ctx, lease).await
    }
}

async fn renew(ctx: &CallContext, lease_id: i64) -> Result<LeaseKeepAliveResponse, Error> {
    // Build the header first. A renewal must not appear to succeed at a revision at which the
    // lease's keys are already deleted.
    let header = Some(ctx.status_cache.header());
    let status = match lease(lease_id) {
        Some(id) => none_if_missing(ctx.store.lease_keep_alive(id).await)?,
        None => None,
    };
    Ok(LeaseKeepAliveResponse { header, id: lease_id, ttl: status.map_or(0, |s| seconds(s.ttl)) })
}

/// Maps `LeaseNotFound` to `None`.
fn none_if_missing<T>(result: Result<T, StoreError>) -> Result<Option<T>, Error> {
    match result {
        Ok(found) => Ok(Some(found)),
        Err(StoreError::Rejected(KeyspaceError::LeaseNotFound(_))) => Ok(None),
        Err(error) => Err(error.into()),
    }
}

fn seconds(duration: Duration) -> i64 {
    signed(duration.as_secs())
}

//! etcd's Lock service. A `Lock` call returns once the lock is acquired.

use synod_access::RequiredAccess;
use synod_coordination::{QueueEntry, QueueError};
use synod_etcd_proto::etcdserverpb::DeleteRangeRequest;
use synod_etcd_proto::v3lockpb::{LockRequest, LockResponse, UnlockRequest, UnlockResponse};

use crate::call::{CallContext, UnaryCall};
use crate::convert::{lease, shared_bytes};
use crate::{Error, EtcdFrontOptions, queue};

impl UnaryCall for LockRequest {
    type Response = LockResponse;

    fn access(&self) -> RequiredAccess {
        queue::access(&self.name, self.lease)
    }

    async fn serve(self, ctx: &CallContext) -> Result<LockResponse, Error> {
        let value = synod_store::Bytes::default();
        let mut entry = QueueEntry::join(ctx, &self.name, lease(self.lease), value).await?;
        let revision = entry.wait().await.map_err(|error| match error {
            QueueError::EntryLost => Error::LockExpired,
            error => error.into(),
        })?;
        let header = ctx.status_cache.header_at(revision);
        Ok(LockResponse { header: Some(header), key: shared_bytes(&entry.key) })
    }
}

impl UnaryCall for UnlockRequest {
    type Response = UnlockResponse;

    fn check(&self, options: &EtcdFrontOptions) -> Result<(), Error> {
        UnaryCall::check(&to_delete_request(self), options)
    }

    fn access(&self) -> RequiredAccess {
        to_delete_request(self).access()
    }

    async fn serve(self, ctx: &CallContext) -> Result<UnlockResponse, Error> {
        Ok(UnlockResponse { header: to_delete_request(&self).serve(ctx).await?.header })
    }
}

/// Returns the request that releases a lock by deleting its key.
fn to_delete_request(unlock: &UnlockRequest) -> DeleteRangeRequest {
    DeleteRangeRequest { key: unlock.key.clone(), ..DeleteRangeRequest::default() }
}

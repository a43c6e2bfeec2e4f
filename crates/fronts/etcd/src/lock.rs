//! Locks that the server takes for a client, who waits for the answer.

use synod_access::RequiredAccess;
use synod_coordination::{QueueEntry, QueueError};
use synod_etcd_proto::etcdserverpb::DeleteRangeRequest;
use synod_etcd_proto::v3lockpb::{LockRequest, LockResponse, UnlockRequest, UnlockResponse};

use crate::call::{Call, Shared};
use crate::convert::{lease, shared as shared_bytes};
use crate::{Error, Options, queue};

impl Call for LockRequest {
    type Answer = LockResponse;

    fn access(&self) -> RequiredAccess {
        queue::access(&self.name, self.lease)
    }

    async fn serve(self, shared: &Shared) -> Result<LockResponse, Error> {
        let nothing = synod_store::Bytes::default();
        let mut entry = QueueEntry::join(shared, &self.name, lease(self.lease), nothing).await?;
        let revision = entry.wait().await.map_err(|error| match error {
            QueueError::EntryLost => Error::LockExpired,
            error => error.into(),
        })?;
        let header = shared.standing.header_at(revision);
        Ok(LockResponse { header: Some(header), key: shared_bytes(&entry.key) })
    }
}

impl Call for UnlockRequest {
    type Answer = UnlockResponse;

    fn check(&self, options: &Options) -> Result<(), Error> {
        Call::check(&delete(self), options)
    }

    fn access(&self) -> RequiredAccess {
        delete(self).access()
    }

    async fn serve(self, shared: &Shared) -> Result<UnlockResponse, Error> {
        Ok(UnlockResponse { header: delete(&self).serve(shared).await?.header })
    }
}

/// Who has a lock gives it up by deleting the key.
fn delete(unlock: &UnlockRequest) -> DeleteRangeRequest {
    DeleteRangeRequest { key: unlock.key.clone(), ..DeleteRangeRequest::default() }
}

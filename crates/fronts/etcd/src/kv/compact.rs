//! Dropping history.

use synod_access::RequiredAccess;
use synod_etcd_proto::etcdserverpb::{CompactionRequest, CompactionResponse};
use synod_store::Revision;

use crate::Error;
use crate::call::{Call, Shared};

impl Call for CompactionRequest {
    type Answer = CompactionResponse;

    fn access(&self) -> RequiredAccess {
        RequiredAccess::Administer
    }

    /// `physical` asks to wait until the space is free. There is nothing to wait for: compacted
    /// history counts no more once this is answered, and its memory follows by itself.
    async fn serve(self, shared: &Shared) -> Result<CompactionResponse, Error> {
        let revision = Revision::new(u64::try_from(self.revision).unwrap_or(0));
        shared.store.compact(shared.keyspace, revision).await?;
        shared.standing.saw(revision);
        Ok(CompactionResponse { header: Some(shared.standing.header()) })
    }
}

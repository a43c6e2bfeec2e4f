//! The `Compact` method, which drops history.

use synod_access::RequiredAccess;
use synod_etcd_proto::etcdserverpb::{CompactionRequest, CompactionResponse};
use synod_store::Revision;

use crate::Error;
use crate::call::{CallContext, UnaryCall};

impl UnaryCall for CompactionRequest {
    type Response = CompactionResponse;

    fn access(&self) -> RequiredAccess {
        RequiredAccess::Administer
    }

    /// Ignores `physical`, which would wait until the space is freed. Compacted history stops
    /// counting toward the quota at once, and its memory is freed later.
    async fn serve(self, ctx: &CallContext) -> Result<CompactionResponse, Error> {
        let revision = Revision::new(u64::try_from(self.revision).unwrap_or(0));
        ctx.store.compact(ctx.keyspace, revision).await?;
        ctx.status_cache.observe_revision(revision);
        Ok(CompactionResponse { header: Some(ctx.status_cache.header()) })
    }
}

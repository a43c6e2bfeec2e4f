//! The `DeleteRange` method.

use synod_access::{KeyAccess, RequiredAccess};
use synod_etcd_proto::etcdserverpb::{DeleteRangeRequest, DeleteRangeResponse};
use synod_store::{DeleteRange, KeyspaceId, Op, OpResponse, Txn};

use super::txn::{revision_of, revision_probe};
use crate::call::{CallContext, UnaryCall};
use crate::convert::{key_range, key_value, signed};
use crate::{Error, EtcdFrontOptions};

impl UnaryCall for DeleteRangeRequest {
    type Response = DeleteRangeResponse;

    fn check(&self, _: &EtcdFrontOptions) -> Result<(), Error> {
        check(self)
    }

    fn access(&self) -> RequiredAccess {
        RequiredAccess::Keys(access(self))
    }

    async fn serve(self, ctx: &CallContext) -> Result<DeleteRangeResponse, Error> {
        let delete = Op::Delete(to_store(&self, ctx.keyspace));
        let txn = Txn::new(vec![delete, revision_probe(ctx.keyspace)]);
        let result = ctx.txn(txn).await?;
        let Some(OpResponse::Delete { deleted, prev }) = result.responses.first() else {
            return Err(Error::Internal);
        };
        let revision = revision_of(&result).ok_or(Error::Internal)?;
        Ok(DeleteRangeResponse {
            header: Some(ctx.status_cache.header_at(revision)),
            deleted: signed(*deleted as u64),
            prev_kvs: prev.iter().map(|kv| key_value(kv)).collect(),
        })
    }
}

pub(super) fn check(request: &DeleteRangeRequest) -> Result<(), Error> {
    if request.key.is_empty() { Err(Error::EmptyKey) } else { Ok(()) }
}

pub(super) fn access(request: &DeleteRangeRequest) -> Vec<KeyAccess> {
    let range = key_range(&request.key, &request.range_end);
    let mut access = vec![KeyAccess::Write(range.clone())];
    if request.prev_kv {
        access.push(KeyAccess::Read(range));
    }
    access
}

pub(super) fn to_store(request: &DeleteRangeRequest, keyspace: KeyspaceId) -> DeleteRange {
    let range = key_range(&request.key, &request.range_end);
    DeleteRange { keyspace, range, return_prev: request.prev_kv }
}

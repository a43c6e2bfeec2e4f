//! The `Put` method.

use synod_access::{KeyAccess, RequiredAccess};
use synod_etcd_proto::etcdserverpb::{PutRequest, PutResponse};
use synod_store::{
    KeyRange, KeyspaceId, LeaseAttachment, LeaseChange, OnExpiry, Op, OpResponse, Put, Txn,
    ValueChange,
};

use crate::call::{CallContext, UnaryCall};
use crate::convert::{attach_access, key_value, lease, stored_bytes};
use crate::{Error, EtcdFrontOptions};

impl UnaryCall for PutRequest {
    type Response = PutResponse;

    fn check(&self, options: &EtcdFrontOptions) -> Result<(), Error> {
        check(self)?;
        let fits = self.key.len() + self.value.len() <= options.request_bytes_max;
        if fits { Ok(()) } else { Err(Error::RequestTooLarge) }
    }

    fn access(&self) -> RequiredAccess {
        RequiredAccess::Keys(access(self))
    }

    async fn serve(self, ctx: &CallContext) -> Result<PutResponse, Error> {
        let txn = Txn::new(vec![Op::Put(to_store(&self, ctx.keyspace))]);
        let mut result = ctx.txn(txn).await?;
        let (Some((_, revision)), Some(OpResponse::Put { prev, .. })) =
            (result.changed.first(), result.responses.pop())
        else {
            return Err(Error::Internal);
        };
        let header = Some(ctx.status_cache.header_at(*revision));
        Ok(PutResponse { header, prev_kv: prev.map(|kv| key_value(&kv)) })
    }
}

pub(super) fn check(request: &PutRequest) -> Result<(), Error> {
    if request.key.is_empty() {
        return Err(Error::EmptyKey);
    }
    if request.ignore_value && !request.value.is_empty() {
        return Err(Error::ValueProvided);
    }
    if request.ignore_lease && request.lease != 0 {
        return Err(Error::LeaseProvided);
    }
    Ok(())
}

/// Returns the access that a put needs. `prev_kv` also requires read access.
pub(super) fn access(request: &PutRequest) -> Vec<KeyAccess> {
    let key = KeyRange::key(stored_bytes(&request.key));
    let mut access = vec![KeyAccess::Write(key.clone())];
    access.extend(request.prev_kv.then_some(KeyAccess::Read(key)));
    access.extend(attach_access(request.lease));
    access
}

pub(super) fn to_store(request: &PutRequest, keyspace: KeyspaceId) -> Put {
    Put {
        keyspace,
        key: stored_bytes(&request.key),
        suffix: None,
        value: match request.ignore_value {
            true => ValueChange::Keep,
            false => ValueChange::Set(stored_bytes(&request.value)),
        },
        lease: match lease(request.lease) {
            _ if request.ignore_lease => LeaseChange::Keep,
            Some(lease) => LeaseChange::Set(LeaseAttachment { lease, on_expiry: OnExpiry::Delete }),
            None => LeaseChange::Clear,
        },
        return_prev: request.prev_kv,
    }
}

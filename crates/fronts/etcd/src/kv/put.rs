//! Writing a key.

use synod_access::{KeyAccess, RequiredAccess};
use synod_etcd_proto::etcdserverpb::{PutRequest, PutResponse};
use synod_store::{
    KeyRange, KeyspaceId, LeaseAttachment, LeaseChange, OnExpiry, Op, OpResponse, Put, Txn,
    ValueChange,
};

use crate::call::{Call, Shared};
use crate::convert::{attach_access, key_value, lease, stored as stored_bytes};
use crate::{Error, Options};

impl Call for PutRequest {
    type Answer = PutResponse;

    fn check(&self, options: &Options) -> Result<(), Error> {
        check(self)?;
        let is_short = self.key.len() + self.value.len() <= options.request_bytes_max;
        if is_short { Ok(()) } else { Err(Error::RequestTooLarge) }
    }

    fn access(&self) -> RequiredAccess {
        RequiredAccess::Keys(access(self))
    }

    async fn serve(self, shared: &Shared) -> Result<PutResponse, Error> {
        let txn = Txn::new(vec![Op::Put(stored(&self, shared.keyspace))]);
        let mut done = shared.txn(txn).await?;
        let (Some((_, revision)), Some(OpResponse::Put { prev, .. })) =
            (done.changed.first(), done.responses.pop())
        else {
            return Err(Error::Internal);
        };
        let header = Some(shared.standing.header_at(*revision));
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

/// Who is told the old version reads it.
pub(super) fn access(request: &PutRequest) -> Vec<KeyAccess> {
    let key = KeyRange::key(stored_bytes(&request.key));
    let mut access = vec![KeyAccess::Write(key.clone())];
    access.extend(request.prev_kv.then_some(KeyAccess::Read(key)));
    access.extend(attach_access(request.lease));
    access
}

/// The request in the store's words.
pub(super) fn stored(request: &PutRequest, keyspace: KeyspaceId) -> Put {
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

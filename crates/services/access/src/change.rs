//! Changing users and roles.

use bytes::Bytes;
use prost::Message;
use synod_store::{Compare, CompareOp, DeleteRange, KeyCheck, KeyRange, Op, Put, Revision, Txn};

use crate::control::{AccessControl, Permit};
use crate::error::AdminError;
use crate::state::{AuthState, key};

/// Derives a change from the newest state. It runs again if a concurrent change wins.
type ChangeFn<'a> = dyn Fn(&AuthState) -> Result<Option<AuthChange>, AdminError> + Sync + 'a;

/// A set of writes to users and roles.
#[derive(Debug, Default)]
pub(crate) struct AuthChange {
    writes: Vec<RecordWrite>,
    revokes_rights: bool,
}

#[derive(Debug)]
enum RecordWrite {
    Delete(Bytes),
    Put(Bytes, Bytes),
}

impl AuthChange {
    pub(crate) fn put(self, key: impl Into<Bytes>, record: &impl Message) -> Self {
        self.put_bytes(key, record.encode_to_vec())
    }

    pub(crate) fn put_bytes(mut self, key: impl Into<Bytes>, value: impl Into<Bytes>) -> Self {
        self.writes.push(RecordWrite::Put(key.into(), value.into()));
        self
    }

    pub(crate) fn delete(mut self, key: impl Into<Bytes>) -> Self {
        self.writes.push(RecordWrite::Delete(key.into()));
        self
    }

    /// Marks the change as revoking rights, so that in-flight requests are authorized again.
    pub(crate) fn revoking(self) -> Self {
        Self { revokes_rights: true, ..self }
    }
}

impl AccessControl {
    /// Applies the change that `decide` derives from the newest state. `decide` returns `None` if
    /// there is nothing to do.
    pub(crate) async fn apply_change(
        &self,
        permit: &Permit,
        decide: &ChangeFn<'_>,
    ) -> Result<(), AdminError> {
        let cache = &self.cache;
        loop {
            let state = cache.newest().await?;
            let Some(change) = decide(&state)? else { return Ok(()) };
            let response = self.txn(permit, self.change_txn(&change, state.last_change)).await?;
            if let Some((_, revision)) = response.changed.first() {
                // Wait for the cache, so that the client's next request sees the change.
                cache.wait_for_revision(*revision).await?;
                return Ok(());
            }
            // A concurrent change won, so retry.
        }
    }

    fn change_txn(&self, change: &AuthChange, last_change: Revision) -> Txn {
        let keyspace = self.cache.keyspace;
        let stored = |bytes: &Bytes| synod_store::Bytes::from(&**bytes);
        let put =
            |key: &Bytes, value: &Bytes| Op::Put(Put::new(keyspace, stored(key), stored(value)));
        let touch = |key: &'static str| put(&Bytes::from_static(key.as_bytes()), &Bytes::new());
        let mut ops = vec![touch(key::CHANGES)];
        if change.revokes_rights {
            ops.push(touch(key::REVOCATIONS));
        }
        ops.extend(change.writes.iter().map(|write| match write {
            RecordWrite::Delete(key) => {
                Op::Delete(DeleteRange::new(keyspace, KeyRange::Key(stored(key))))
            }
            RecordWrite::Put(key, value) => put(key, value),
        }));
        let check = KeyCheck::ModRevision(CompareOp::Equal, last_change);
        Txn::new(ops).when(Compare { keyspace, range: KeyRange::key(key::CHANGES), check })
    }
}

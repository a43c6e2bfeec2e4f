//! Changing users and roles.

use bytes::Bytes;
use prost::Message;
use synod_store::{Compare, CompareOp, DeleteRange, KeyCheck, KeyRange, Op, Put, Revision, Txn};

use crate::control::{AccessControl, Permit};
use crate::error::AdminError;
use crate::state::{State, key};

/// Derives a change from the newest state. It runs again if a concurrent change wins.
type Decision<'a> = dyn Fn(&State) -> Result<Option<Change>, AdminError> + Sync + 'a;

/// What is to be written, and whether it takes rights from someone.
#[derive(Debug, Default)]
pub(crate) struct Change {
    writes: Vec<Write>,
    withdraws: bool,
}

#[derive(Debug)]
enum Write {
    Delete(Bytes),
    Put(Bytes, Bytes),
}

impl Change {
    pub(crate) fn put(self, key: impl Into<Bytes>, record: &impl Message) -> Self {
        self.put_bytes(key, record.encode_to_vec())
    }

    pub(crate) fn put_bytes(mut self, key: impl Into<Bytes>, value: impl Into<Bytes>) -> Self {
        self.writes.push(Write::Put(key.into(), value.into()));
        self
    }

    pub(crate) fn delete(mut self, key: impl Into<Bytes>) -> Self {
        self.writes.push(Write::Delete(key.into()));
        self
    }

    /// Somebody may no more what they might before: calls under way must be asked again.
    pub(crate) fn withdrawing(self) -> Self {
        Self { withdraws: true, ..self }
    }
}

impl AccessControl {
    /// Makes a change that is decided on the newest state; `None` when there is nothing to do.
    pub(crate) async fn change(
        &self,
        permit: &Permit,
        decide: &Decision<'_>,
    ) -> Result<(), AdminError> {
        let cache = &self.cache;
        loop {
            let state = cache.newest().await?;
            let Some(change) = decide(&state)? else { return Ok(()) };
            let done = self.txn(permit, self.change_txn(&change, state.changed)).await?;
            if let Some((_, revision)) = done.changed.first() {
                // Whoever made the change may build on it with the next call.
                cache.reach(*revision).await?;
                return Ok(());
            }
            // Somebody else's change came first.
        }
    }

    fn change_txn(&self, change: &Change, changed: Revision) -> Txn {
        let keyspace = self.cache.keyspace;
        let stored = |bytes: &Bytes| synod_store::Bytes::from(&**bytes);
        let put =
            |key: &Bytes, value: &Bytes| Op::Put(Put::new(keyspace, stored(key), stored(value)));
        let mark = |key: &'static str| put(&Bytes::from_static(key.as_bytes()), &Bytes::new());
        let mut ops = vec![mark(key::CHANGES)];
        if change.withdraws {
            ops.push(mark(key::RIGHTS));
        }
        ops.extend(change.writes.iter().map(|write| match write {
            Write::Delete(key) => {
                Op::Delete(DeleteRange::new(keyspace, KeyRange::Key(stored(key))))
            }
            Write::Put(key, value) => put(key, value),
        }));
        let check = KeyCheck::ModRevision(CompareOp::Equal, changed);
        Txn::new(ops).when(Compare { keyspace, range: KeyRange::key(key::CHANGES), check })
    }
}

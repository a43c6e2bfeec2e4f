//! The writes of a node's agent: instance statuses and the node's record.

use std::sync::Arc;

use synod_placement::{InstanceStatus, Node};
use synod_store::{
    Compare, CompareOp, Error as StoreError, KeyCheck, KeyRange, LeaseId, Op, Put, Revision, SYNOD,
    Store, Txn,
};
use thiserror::Error as ThisError;

use crate::keys::{self, CorruptValueError};

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StatusUpdate {
    pub app: String,
    pub status: InstanceStatus,
}

#[derive(Clone, Debug, ThisError)]
pub enum StatusWriteError {
    /// The value could not be encoded.
    #[error(transparent)]
    Corrupt(#[from] CorruptValueError),
    #[error(transparent)]
    Store(#[from] StoreError),
}

/// Writes instance statuses and the node's record. Cheap to clone.
#[derive(Clone)]
pub struct StatusWriter {
    store: Arc<dyn Store>,
}

impl StatusWriter {
    #[must_use]
    pub fn new(store: Arc<dyn Store>) -> Self {
        Self { store }
    }

    /// Writes the statuses in as few transactions as the store allows. Skips deleted instances, so
    /// that no status outlives its instance.
    ///
    /// Cancel safety: if the future is dropped, some statuses may have been written.
    ///
    /// # Errors
    /// Fails if the store fails. Some statuses may have been written.
    pub async fn write(&self, updates: &[StatusUpdate]) -> Result<(), StatusWriteError> {
        let max_ops = self.store.capabilities().max_ops.max(1);
        for chunk in updates.chunks(max_ops) {
            let ops: Result<_, CorruptValueError> =
                chunk.iter().map(put_if_instance_exists).collect();
            self.store.txn(Txn::new(ops?)).await?;
        }
        Ok(())
    }

    /// Writes the node's record, which expires with `lease`.
    ///
    /// # Errors
    /// Fails if the store fails or the lease has expired.
    pub async fn write_node(&self, lease: LeaseId, node: &Node) -> Result<(), StatusWriteError> {
        let key = keys::node(&node.name);
        let value = keys::encode(&key, node)?;
        let put = Put::new(SYNOD, key, value).with_lease(lease);
        self.store.txn(Txn::new(vec![Op::Put(put)])).await?;
        Ok(())
    }
}

fn put_if_instance_exists(update: &StatusUpdate) -> Result<Op, CorruptValueError> {
    let StatusUpdate { app, status } = update;
    let key = keys::status(app, &status.id);
    let value = keys::encode(&key, status)?;
    let exists = Compare {
        keyspace: SYNOD,
        range: KeyRange::key(keys::instance(app, &status.id)),
        check: KeyCheck::CreateRevision(CompareOp::Greater, Revision::ZERO),
    };
    Ok(Op::Txn(Txn::new(vec![Op::Put(Put::new(SYNOD, key, value))]).when(exists)))
}

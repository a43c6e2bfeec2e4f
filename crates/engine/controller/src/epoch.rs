//! The right to run a loop: a key under a lease, and its create revision as the fence.

use std::sync::Arc;

use synod_store::{
    Compare, CompareOp, Error, KeyCheck, KeyRange, LeaseId, Op, OpResponse, RangeRequest, Revision,
    SYNOD, Store, Txn,
};

/// The exclusive right to run a loop. Every write checks that the epoch's key still has its create
/// revision. Cheap to clone.
#[derive(Clone)]
pub struct Epoch {
    pub(crate) store: Arc<dyn Store>,
    pub(crate) key: Arc<str>,
    pub(crate) lease: LeaseId,
    pub(crate) create_revision: Revision,
}

/// The reason why a round of a loop must restart.
#[derive(Debug)]
pub enum RoundError {
    EpochLost,
    /// The state has changed since the round read it.
    Stale,
    Store(Error),
}

impl From<Error> for RoundError {
    fn from(error: Error) -> Self {
        Self::Store(error)
    }
}

impl Epoch {
    /// Applies `then` if the epoch is still held and all `compares` hold. The fence uses one of the
    /// comparisons that the store allows. Returns the new revision of the keyspace `synod`.
    ///
    /// # Errors
    /// Fails without effect if the epoch is lost or a comparison fails. If the store fails, the
    /// outcome is unknown.
    pub async fn write(
        &self,
        compares: Vec<Compare>,
        then: Vec<Op>,
    ) -> Result<Revision, RoundError> {
        let key = KeyRange::key(&*self.key);
        let otherwise = vec![Op::Range(RangeRequest::new(SYNOD, key.clone()))];
        let check = KeyCheck::CreateRevision(CompareOp::Equal, self.create_revision);
        let holds_epoch = Compare { keyspace: SYNOD, range: key, check };
        let compares = [holds_epoch].into_iter().chain(compares).collect();
        let response = self.store.txn(Txn { compares, then, otherwise }).await?;
        if response.succeeded {
            let changed = response.changed.iter().find(|(keyspace, _)| *keyspace == SYNOD);
            return Ok(changed.map_or(Revision::ZERO, |(_, revision)| *revision));
        }
        let kv = match response.responses.first() {
            Some(OpResponse::Range(range)) => range.kvs.first(),
            _ => None,
        };
        let holds_epoch = kv.is_some_and(|kv| kv.create_revision == self.create_revision);
        Err(if holds_epoch { RoundError::Stale } else { RoundError::EpochLost })
    }
}

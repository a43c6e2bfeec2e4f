//! The right to run a loop: a key under a lease, and its create revision as the fence.

use std::sync::Arc;

use synod_store::{
    Compare, CompareOp, Error, KeyCheck, KeyRange, LeaseId, Op, OpResponse, RangeRequest, Revision,
    SYNOD, Store, Txn,
};

/// The right to run a loop. Nobody else has it while the key is as it was made, which every write
/// compares. Cheap to clone.
#[derive(Clone)]
pub struct Epoch {
    pub(crate) store: Arc<dyn Store>,
    pub(crate) key: Arc<str>,
    pub(crate) lease: LeaseId,
    pub(crate) created: Revision,
}

/// Why a loop is to begin anew.
#[derive(Debug)]
pub enum RoundError {
    /// Another holds the epoch, or nobody.
    EpochLost,
    /// Something else than was read is in the store: read it again.
    Stale,
    Store(Error),
}

impl From<Error> for RoundError {
    fn from(error: Error) -> Self {
        Self::Store(error)
    }
}

impl Epoch {
    /// Makes these changes if the epoch is still ours and all of `compares` hold, which are one
    /// fewer than the store allows. Returns the revision at which keyspace `synod` has them.
    ///
    /// # Errors
    /// Says why nothing was changed; when the store failed, that is not known.
    pub async fn write(
        &self,
        compares: Vec<Compare>,
        then: Vec<Op>,
    ) -> Result<Revision, RoundError> {
        let key = KeyRange::key(&*self.key);
        let otherwise = vec![Op::Range(RangeRequest::new(SYNOD, key.clone()))];
        let check = KeyCheck::CreateRevision(CompareOp::Equal, self.created);
        let is_ours = Compare { keyspace: SYNOD, range: key, check };
        let compares = [is_ours].into_iter().chain(compares).collect();
        let response = self.store.txn(Txn { compares, then, otherwise }).await?;
        if response.succeeded {
            let changed = response.changed.iter().find(|(keyspace, _)| *keyspace == SYNOD);
            return Ok(changed.map_or(Revision::ZERO, |(_, revision)| *revision));
        }
        let kv = match response.responses.first() {
            Some(OpResponse::Range(range)) => range.kvs.first(),
            _ => None,
        };
        let is_ours = kv.is_some_and(|kv| kv.create_revision == self.created);
        Err(if is_ours { RoundError::Stale } else { RoundError::EpochLost })
    }
}

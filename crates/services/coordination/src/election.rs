//! Operations on the head of a queue. In an election, the value of its key describes the leader.

use synod_store::{
    Bytes, DeleteRange, KeyRange, LeaseId, Op, Put, RangeResponse, Revision, SortDirection, Txn,
};

use crate::backend::{QueueBackend, WakeCondition};
use crate::keys::{first_by_creation, has_create_revision, queue_range};

/// Reads the first entry of the queue `name`. The response is empty if there is no leader.
pub async fn leader<B: QueueBackend>(backend: &B, name: &[u8]) -> Result<RangeResponse, B::Error> {
    backend
        .read(first_by_creation(backend.keyspace(), queue_range(name), SortDirection::Ascending))
        .await
}

/// Sets the value of the entry that was created at `created`. Returns the revision of the write, or
/// `None` if the entry no longer exists.
pub async fn proclaim<B: QueueBackend>(
    backend: &B,
    key: Bytes,
    created: Revision,
    lease: LeaseId,
    value: Bytes,
) -> Result<Option<Revision>, B::Error> {
    let put = Put::new(backend.keyspace(), key.clone(), value).with_lease(lease);
    apply_if_entry_exists(backend, key, created, Op::Put(put)).await
}

/// Deletes the entry that was created at `created`, which unlocks or resigns. Returns the revision of
/// the deletion, or `None` if the entry no longer exists.
pub async fn release<B: QueueBackend>(
    backend: &B,
    key: Bytes,
    created: Revision,
) -> Result<Option<Revision>, B::Error> {
    let delete = DeleteRange::new(backend.keyspace(), KeyRange::Key(key.clone()));
    apply_if_entry_exists(backend, key, created, Op::Delete(delete)).await
}

async fn apply_if_entry_exists<B: QueueBackend>(
    backend: &B,
    key: Bytes,
    created: Revision,
    op: Op,
) -> Result<Option<Revision>, B::Error> {
    let txn = Txn::new(vec![op]).when(has_create_revision(backend.keyspace(), key, created));
    Ok(backend.write(txn).await?.changed.first().map(|(_, revision)| *revision))
}

/// Follows the leader of an election.
#[derive(Debug)]
pub struct LeaderObserver {
    name: Bytes,
    /// The revision of the value that was returned last.
    last_returned: Option<Revision>,
}

impl LeaderObserver {
    pub fn new(name: Bytes) -> Self {
        Self { name, last_returned: None }
    }

    /// Waits for a new leader or value, and returns the leader's entry. A value that is replaced
    /// quickly may be skipped.
    pub async fn next<B: QueueBackend>(&mut self, backend: &B) -> Result<RangeResponse, B::Error> {
        loop {
            let found = leader(backend, &self.name).await?;
            let proclaimed = found.kvs.first().map(|kv| kv.mod_revision);
            if proclaimed.is_some() && proclaimed != self.last_returned {
                self.last_returned = proclaimed;
                return Ok(found);
            }
            // The other entries do not matter until the leader's is deleted.
            let range = match found.kvs.first() {
                Some(leader) => KeyRange::Key(leader.key.clone()),
                None => queue_range(&self.name),
            };
            backend.wait_for_any(&[WakeCondition::Change(range, found.revision)]).await?;
        }
    }
}

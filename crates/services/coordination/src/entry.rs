//! Joining a queue and waiting for its head.

use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use synod_store::{
    BoxFuture, Bytes, Compare, CompareOp, DeleteRange, KeyCheck, KeyRange, LeaseId, Op, OpResponse,
    Put, RangeRequest, RangeResponse, Revision, RevisionFilter, SortDirection, Txn, TxnResponse,
};

use crate::backend::{QueueBackend, WakeCondition};
use crate::keys::{entry_key, first_by_creation, has_create_revision, queue_range};

/// The TTL of the lease that is granted to a client without one. It is never renewed.
const LEASE_TTL: Duration = Duration::from_secs(60);

/// A client did not reach the head of a queue.
#[derive(Debug, thiserror::Error)]
pub enum QueueError<E> {
    #[error(transparent)]
    Backend(#[from] E),
    #[error("the queue entry was deleted, or its lease expired")]
    EntryLost,
    #[error("the store's response does not match the transaction")]
    UnexpectedResponse,
}

/// A client's key in a queue.
///
/// A client that lost its connection retries with the same lease, perhaps at another member, and keeps
/// its position. The entry then belongs to the newest request, which rewrites the key. A cancelled
/// request removes the key only if no other request has written it since.
pub struct QueueEntry<'a, B: QueueBackend> {
    backend: &'a B,
    /// All keys of the queue.
    queue: KeyRange,
    pub key: Bytes,
    /// The key's create revision, which determines its position in the queue.
    pub create_revision: Revision,
    /// The revision at which this request wrote the key.
    claim_revision: Revision,
    pub lease: LeaseId,
    /// The revision of the join, if the entry was already first then.
    first_at_revision: Option<Revision>,
    /// Whether dropping the entry deletes its key.
    delete_on_drop: bool,
}

impl<'a, B: QueueBackend> QueueEntry<'a, B> {
    /// Joins the queue `name`, or takes over the lease's existing entry.
    pub async fn join(
        backend: &'a B,
        name: &[u8],
        lease: Option<LeaseId>,
        value: Bytes,
    ) -> Result<Self, QueueError<B::Error>> {
        let lease = match lease {
            Some(lease) => lease,
            None => backend.store().lease_grant(None, LEASE_TTL).await.map_err(B::Error::from)?.id,
        };
        loop {
            if let Some(entry) = Self::try_join(backend, name, lease, value.clone()).await? {
                return Ok(entry);
            }
        }
    }

    /// Returns `None` if the lease's existing entry was deleted concurrently.
    async fn try_join(
        backend: &'a B,
        name: &[u8],
        lease: LeaseId,
        value: Bytes,
    ) -> Result<Option<Self>, QueueError<B::Error>> {
        let keyspace = backend.keyspace();
        let (key, queue) = (entry_key(name, lease), queue_range(name));
        let own_key = KeyRange::Key(key.clone());
        let first = Op::Range(first_by_creation(keyspace, queue.clone(), SortDirection::Ascending));
        let put = Op::Put(Put::new(keyspace, key.clone(), value).with_lease(lease));
        let txn = Txn {
            compares: vec![Compare { keyspace, range: own_key.clone(), check: KeyCheck::Absent }],
            then: vec![put.clone(), first.clone()],
            otherwise: vec![Op::Range(RangeRequest::new(keyspace, own_key)), first],
        };
        let response = PendingJoin::new(backend, key.clone(), txn).await?;
        let Some(OpResponse::Range(first)) = response.responses.last() else {
            return Err(QueueError::UnexpectedResponse);
        };
        let is_first = first.kvs.first().is_some_and(|first| first.key == key);
        let (create_revision, claim_revision) =
            match (response.changed.first(), response.responses.first()) {
                (Some((_, revision)), _) => (*revision, *revision),
                (None, Some(OpResponse::Range(found))) if !found.kvs.is_empty() => {
                    let create_revision = found.kvs[0].create_revision;
                    match take_over(backend, key.clone(), create_revision, put, is_first).await? {
                        Some(claim_revision) => (create_revision, claim_revision),
                        None => return Ok(None),
                    }
                }
                _ => return Err(QueueError::UnexpectedResponse),
            };
        let first_at = is_first.then_some(first.revision.max(claim_revision));
        let delete_on_drop = !is_first || create_revision == claim_revision;
        Ok(Some(Self {
            backend,
            queue,
            key,
            create_revision,
            claim_revision,
            lease,
            first_at_revision: first_at,
            delete_on_drop,
        }))
    }

    /// Waits until this entry is the first, and returns a revision at which it was. Fails as soon
    /// as its key is deleted.
    ///
    /// Cancel safety: dropping the entry before this returns deletes the key, unless the lease
    /// already held the lock before this request.
    pub async fn wait(&mut self) -> Result<Revision, QueueError<B::Error>> {
        let revision = match self.first_at_revision {
            Some(revision) => revision,
            None => self.wait_for_predecessors().await?,
        };
        self.delete_on_drop = false;
        Ok(revision)
    }

    async fn wait_for_predecessors(&self) -> Result<Revision, QueueError<B::Error>> {
        loop {
            let predecessor = self.predecessor().await?;
            // Read this entry's key after the predecessor. If it still exists once all predecessors
            // are gone, it is first.
            let own_key = KeyRange::Key(self.key.clone());
            let request = RangeRequest::new(self.backend.keyspace(), own_key.clone());
            let found = self.backend.read(request).await?;
            if found.kvs.first().is_none_or(|kv| kv.create_revision != self.create_revision) {
                return Err(QueueError::EntryLost);
            }
            let Some(last) = predecessor.kvs.first() else { return Ok(found.revision) };
            let deletions = [
                WakeCondition::Deletion(KeyRange::Key(last.key.clone()), predecessor.revision),
                WakeCondition::Deletion(own_key, found.revision),
            ];
            self.backend.wait_for_any(&deletions).await?;
        }
    }

    /// Reads the entry directly ahead of this one.
    async fn predecessor(&self) -> Result<RangeResponse, B::Error> {
        let (keyspace, earlier) =
            (self.backend.keyspace(), Revision::new(self.create_revision.get() - 1));
        let mut request =
            first_by_creation(keyspace, self.queue.clone(), SortDirection::Descending);
        request.filter = RevisionFilter { max_create: Some(earlier), ..RevisionFilter::default() };
        self.backend.read(request).await
    }
}

impl<B: QueueBackend> Drop for QueueEntry<'_, B> {
    /// Removes a cancelled waiter's key, so that the next client need not wait for the lease to
    /// expire.
    fn drop(&mut self) {
        if self.delete_on_drop {
            let (backend, key, claim_revision) =
                (self.backend.clone(), self.key.clone(), self.claim_revision);
            self.backend.spawn_cleanup(Box::pin(async move {
                remove_abandoned(&backend, key, claim_revision).await;
            }));
        }
    }
}

/// Rewrites the lease's existing entry. Returns the revision of the write, or `None` if the entry
/// no longer exists.
async fn take_over<B: QueueBackend>(
    backend: &B,
    key: Bytes,
    create_revision: Revision,
    put: Op,
    is_first: bool,
) -> Result<Option<Revision>, B::Error> {
    let txn = Txn::new(vec![put]).when(has_create_revision(
        backend.keyspace(),
        key.clone(),
        create_revision,
    ));
    let response = match is_first {
        // The client may already hold the lock, and must not lose it if this request is cancelled.
        true => backend.write(txn).await?,
        false => PendingJoin::new(backend, key, txn).await?,
    };
    Ok(response.changed.first().map(|(_, claim_revision)| *claim_revision))
}

/// An in-flight transaction that claims an entry. It may still commit after being dropped, so a
/// background task then awaits it and removes the entry.
struct PendingJoin<'a, B: QueueBackend> {
    backend: &'a B,
    key: Bytes,
    txn: Option<BoxFuture<'static, Result<TxnResponse, B::Error>>>,
}

impl<'a, B: QueueBackend> PendingJoin<'a, B> {
    fn new(backend: &'a B, key: Bytes, txn: Txn) -> Self {
        let owned = backend.clone();
        Self { backend, key, txn: Some(Box::pin(async move { owned.write(txn).await })) }
    }
}

impl<B: QueueBackend> Future for PendingJoin<'_, B> {
    type Output = Result<TxnResponse, B::Error>;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        let txn = self.txn.as_mut().expect("polled after completion");
        let response = ready!(txn.as_mut().poll(context));
        self.txn = None;
        Poll::Ready(response)
    }
}

impl<B: QueueBackend> Drop for PendingJoin<'_, B> {
    fn drop(&mut self) {
        let Some(txn) = self.txn.take() else { return };
        let (backend, key) = (self.backend.clone(), self.key.clone());
        self.backend.spawn_cleanup(Box::pin(async move {
            if let Ok(response) = txn.await
                && let Some((_, claim_revision)) = response.changed.first()
            {
                remove_abandoned(&backend, key, *claim_revision).await;
            }
        }));
    }
}

/// Deletes an abandoned entry, unless another request has taken it over. This needs no permission
/// check, because the entry was the caller's.
async fn remove_abandoned(backend: &impl QueueBackend, key: Bytes, claim_revision: Revision) {
    let (keyspace, range) = (backend.keyspace(), KeyRange::Key(key));
    let delete = Op::Delete(DeleteRange::new(keyspace, range.clone()));
    let check = KeyCheck::ModRevision(CompareOp::Equal, claim_revision);
    let txn = Txn::new(vec![delete]).when(Compare { keyspace, range, check });
    if let Err(error) = backend.store().txn(txn).await {
        tracing::debug!(%error, "failed to remove a queue entry; it stays until its lease expires");
    }
}

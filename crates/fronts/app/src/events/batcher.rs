//! Group commit for events that are published concurrently.
//!
//! Most of an event's cost is per log entry: proposal, replication, session tracking and response.
//! So the first request yields to the other ready requests, and then appends all their events in
//! one transaction. If the store rejects it, for example because one event already exists, each
//! request retries alone to get its own result.
//!
//! All requests run on the app API's single thread, so none can join a batch while it is being
//! closed.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};

use synod_events::timer_is_absent;
use synod_store::{
    Append, AppendCondition, Bytes, Error, KeyspaceId, Op, OpResponse, Position, Store,
    StreamRecord, Txn,
};
use tokio::sync::{mpsc, oneshot};

/// Limits on the events per batch and the size of each, so that a batch fits into a transaction and
/// delays other writes little.
const EVENTS_MAX: usize = 128;
const EVENT_BYTES_MAX: usize = 8 << 10;

/// The open batch of each app. Clones share their state.
#[derive(Clone, Default)]
pub(crate) struct PublishBatcher(Arc<Mutex<BTreeMap<KeyspaceId, mpsc::Sender<BatchedAppend>>>>);

struct BatchedAppend {
    append: Append,
    /// Dropped if the event must be retried alone.
    reply: oneshot::Sender<Result<Position, Error>>,
}

impl PublishBatcher {
    /// Appends one new event and returns its position, or `None` if the caller must append it
    /// alone.
    ///
    /// Cancel safety: the event may still be stored. If this call leads the batch, the other events
    /// are retried alone.
    pub(crate) async fn append(
        &self,
        store: &dyn Store,
        append: Append,
    ) -> Result<Option<Position>, Error> {
        if append.records.iter().any(|record| record.body.len() > EVENT_BYTES_MAX) {
            return Ok(None);
        }
        let (reply, receiver) = oneshot::channel();
        if let Some((first, others)) = self.join(BatchedAppend { append, reply }) {
            tokio::task::yield_now().await;
            commit(store, close(first, others)).await;
        }
        receiver.await.ok().transpose()
    }

    /// Joins the open batch, or else starts a new one and returns it.
    fn join(&self, entry: BatchedAppend) -> Option<(BatchedAppend, mpsc::Receiver<BatchedAppend>)> {
        let keyspace = entry.append.keyspace;
        let mut open_batches = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let first = match open_batches.get(&keyspace) {
            Some(batch) => batch.try_send(entry).err()?.into_inner(),
            None => entry,
        };
        let (batch, others) = mpsc::channel(EVENTS_MAX - 1);
        open_batches.insert(keyspace, batch);
        Some((first, others))
    }
}

/// Closes a batch and returns its entries. An event that repeats a source and id is left to retry
/// alone, because the store would silently treat it as a duplicate.
fn close(first: BatchedAppend, mut others: mpsc::Receiver<BatchedAppend>) -> Vec<BatchedAppend> {
    others.close();
    let mut entries = Vec::with_capacity(1 + others.len());
    entries.push(first);
    while let Ok(entry) = others.try_recv() {
        if entries.iter().all(|other| dedup_key(&other.append) != dedup_key(&entry.append)) {
            entries.push(entry);
        }
    }
    entries
}

async fn commit(store: &dyn Store, entries: Vec<BatchedAppend>) {
    let no_timer = |append: &Append| Some(timer_is_absent(append.keyspace, dedup_key(append)?));
    let compares = entries.iter().filter_map(|entry| no_timer(&entry.append)).collect();
    let into_op = |BatchedAppend { append, reply }| {
        (Op::Append(Append { expect: AppendCondition::New, ..append }), reply)
    };
    let (then, replies): (Vec<_>, Vec<_>) = entries.into_iter().map(into_op).unzip();
    match store.txn(Txn { compares, then, otherwise: Vec::new() }).await {
        Ok(committed) if committed.succeeded => {
            for (reply, response) in replies.into_iter().zip(committed.responses) {
                if let OpResponse::Append { positions, .. } = response {
                    // The client may have disconnected.
                    let _ = reply.send(Ok(positions[0]));
                }
            }
        }
        Ok(_) | Err(Error::Rejected(_)) => {}
        Err(error) => replies.into_iter().for_each(|reply| drop(reply.send(Err(error.clone())))),
    }
}

/// Returns the event's source and id.
fn dedup_key(append: &Append) -> Option<&Bytes> {
    append.records.first().and_then(|StreamRecord { dedup_key, .. }| dedup_key.as_ref())
}

#[cfg(test)]
mod tests {
    use futures_util::future::{FutureExt, join_all};
    use synod_store::SYNOD;
    use synod_testkit::MemoryStore;

    use super::*;

    fn event(name: &str) -> Append {
        Append::new(
            SYNOD,
            "s",
            vec![StreamRecord { dedup_key: Some(name.into()), ..StreamRecord::default() }],
        )
    }

    /// Publishes events concurrently and returns their positions.
    async fn publish_concurrently(
        batcher: &PublishBatcher,
        store: &MemoryStore,
        names: &[&str],
    ) -> Vec<Option<u64>> {
        let appends = names.iter().map(|name| batcher.append(store, event(name)));
        let results = join_all(appends).await.into_iter();
        results.map(|results| results.unwrap().map(Position::get)).collect()
    }

    #[tokio::test]
    async fn assigns_positions_or_falls_back_on_conflict() {
        let (batcher, store) = (PublishBatcher::default(), MemoryStore::new());
        assert_eq!(publish_concurrently(&batcher, &store, &["a", "b"]).await, [Some(1), Some(2)]);
        let twice = publish_concurrently(&batcher, &store, &["c", "c", "d"]).await;
        assert_eq!(twice, [Some(3), None, Some(4)], "the second may be another event");
        let conflicting = publish_concurrently(&batcher, &store, &["e", "a"]).await;
        assert_eq!(conflicting, [None, None], "they share a transaction");
        assert_eq!(
            publish_concurrently(&batcher, &store, &["e"]).await,
            [Some(5)],
            "the rejected batch stored nothing"
        );
    }

    #[tokio::test]
    async fn falls_back_when_batch_leader_is_cancelled() {
        let (batcher, store) = (PublishBatcher::default(), MemoryStore::new());
        let [mut first, mut second] =
            ["a", "b"].map(|name| batcher.append(&store, event(name)).boxed());
        assert!((&mut first).now_or_never().is_none() && (&mut second).now_or_never().is_none());
        drop(first);
        assert_eq!(second.await.unwrap(), None);
        assert_eq!(publish_concurrently(&batcher, &store, &["b"]).await, [Some(1)]);
    }
}

//! Events that come at the same moment share a transaction.
//!
//! Most of what an event costs the store is its entry: proposing, replicating, remembering and answering it. So the
//! first request that brings an event lets the others that are ready have their turn, and appends all of theirs with its
//! own. A transaction is refused as a whole, as when one of its events is there already. Each request then tries alone,
//! and learns why.
//!
//! All of them run on the one thread of programs, so nobody joins a group while it is closed.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};

use synod_events::timer_is_absent;
use synod_store::{
    Append, AppendCondition, Bytes, Error, KeyspaceId, Op, OpResponse, Position, Store,
    StreamRecord, Txn,
};
use tokio::sync::{mpsc, oneshot};

/// Events of a group, and bytes of each: the store takes so many at once, and others do not wait long behind them.
const EVENTS_MAX: usize = 128;
const EVENT_BYTES_MAX: usize = 8 << 10;

/// The group that is forming, of each app. Clones are the same.
#[derive(Clone, Default)]
pub(crate) struct PublishBatcher(Arc<Mutex<BTreeMap<KeyspaceId, mpsc::Sender<BatchedAppend>>>>);

struct BatchedAppend {
    append: Append,
    /// Dropped when it has to try alone.
    reply: oneshot::Sender<Result<Position, Error>>,
}

impl PublishBatcher {
    /// Appends one new event, and answers its position; `None` when it has to be tried alone.
    ///
    /// Cancel safety: the event may be stored all the same. The others of its group try alone.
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

    /// Joins the group that is forming, or else founds one and returns it.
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

/// The members of a group. Of two events with one name the store would take the second for the first without a word, so
/// that one tries alone.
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
                    // Its client may have hung up.
                    let _ = reply.send(Ok(positions[0]));
                }
            }
        }
        Ok(_) | Err(Error::Rejected(_)) => {}
        Err(error) => replies.into_iter().for_each(|reply| drop(reply.send(Err(error.clone())))),
    }
}

/// Source and id of its event.
fn dedup_key(append: &Append) -> Option<&Bytes> {
    append.records.first().and_then(|StreamRecord { dedup_key: once, .. }| once.as_ref())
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

    /// Where events are that come at the same moment.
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
            "nothing of it was stored"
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

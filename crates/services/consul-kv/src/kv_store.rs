//! Keeps the view current, and commits operations on keys.

use std::ops::Deref;
use std::slice;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::RwLock;
use synod_controller::{RangeListing, RangeUpdate, RangeWatcher, StoreBackoff};
use synod_store::{BoxFuture, Consistency, Error, KeyRange, KeyspaceId, RangeRequest, Store, Txn};
use tokio::sync::watch;
use tokio::time::{Instant, timeout};

use crate::error::KvError;
use crate::keys::{self, join};
use crate::op::{KvAction, KvFailure, KvOp, KvOutcome, validate};
use crate::plan::{PENDING, plan, set_unlocked};
use crate::view::{KvQuery, KvView};
use crate::waiters::{KvWaiters, KvWatch};

/// The time limit for the view to catch up, and for retrying a write that conflicts with others.
const TIMEOUT: Duration = Duration::from_secs(10);
/// The time that a stale read waits for this process's own writes.
const OWN_WRITES_TIMEOUT: Duration = Duration::from_millis(500);

/// A handle to the keys and sessions. It works only while [`run`](Self::run) is polled.
#[derive(Clone)]
pub struct KvStore {
    pub(crate) store: Arc<dyn Store>,
    pub(crate) keyspace: KeyspaceId,
    shared: Arc<SharedKvView>,
}

#[derive(Default)]
struct SharedKvView {
    view: RwLock<KvView>,
    /// The view's revision, or `None` until it is loaded.
    revision: watch::Sender<Option<u64>>,
    /// The revision of this process's newest write.
    written: AtomicU64,
    waiters: KvWaiters,
}

impl KvStore {
    #[must_use]
    pub fn new(store: Arc<dyn Store>, keyspace: KeyspaceId) -> Self {
        Self { store, keyspace, shared: Arc::default() }
    }

    /// Loads the view and keeps it current. Never writes, and never returns.
    #[must_use]
    pub fn run(&self) -> BoxFuture<'static, ()> {
        Box::pin(self.clone().follow_store())
    }

    /// Locks the view, which may be stale. Do not lock it twice, or hold it across an `await`.
    #[must_use]
    pub fn view(&self) -> impl Deref<Target = KvView> + '_ {
        self.shared.view.read()
    }

    /// Waits until the view is as fresh as `consistency` requires.
    ///
    /// # Errors
    /// Fails if the store fails, or the view does not catch up in time.
    pub async fn sync(&self, consistency: Consistency) -> Result<(), Error> {
        if consistency == Consistency::Serializable {
            _ = self
                .wait_for(self.shared.written.load(Ordering::Relaxed), OWN_WRITES_TIMEOUT)
                .await;
            return self.wait_for(0, TIMEOUT).await;
        }
        let request = RangeRequest::new(self.keyspace, KeyRange::key(keys::FLOOR));
        let revision = self.store.range(request, consistency).await?.revision;
        self.wait_for(revision.get(), TIMEOUT).await
    }

    /// Watches a result. Call this before reading the view, so that no change is missed.
    #[must_use]
    pub fn watch(&self, query: KvQuery<'_>) -> KvWatch {
        let waiters = &self.shared.waiters;
        match query {
            KvQuery::Key(key) => waiters.watch_key(join(keys::ENTRIES, key)),
            KvQuery::Tree(prefix) => waiters.watch_prefix(join(keys::ENTRIES, prefix)),
            KvQuery::Session(id) => waiters.watch_key(join(keys::SESSIONS, &id.to_lowercase())),
            KvQuery::NodeSessions(_) | KvQuery::Sessions => {
                waiters.watch_prefix(keys::SESSIONS.into())
            }
        }
    }

    /// Applies one operation. Setting a key that is not locked needs no view and never conflicts.
    ///
    /// # Errors
    /// Fails if the operation exceeds a limit, or the store fails.
    pub async fn write(&self, op: &KvOp) -> Result<Result<(), KvFailure>, KvError> {
        let ops = slice::from_ref(op);
        validate(ops)?;
        if let KvAction::Set(value) = &op.action
            && self.commit(set_unlocked(self.keyspace, &op.key, value)).await?.is_some()
        {
            return Ok(Ok(()));
        }
        let outcome = self.txn(ops, Consistency::Linearizable).await?;
        Ok(outcome.map(drop).map_err(|mut failures| failures.swap_remove(0).1))
    }

    /// Applies all operations or none. `consistency` applies only if none of them is a write.
    ///
    /// # Errors
    /// Fails if the operations exceed a limit or keep conflicting with others, or the store fails.
    #[must_use]
    pub fn txn<'a>(
        &'a self,
        ops: &'a [KvOp],
        consistency: Consistency,
    ) -> BoxFuture<'a, Result<KvOutcome, KvError>> {
        Box::pin(async move {
            validate(ops)?;
            // The first attempt of a write assumes that the view is current, which saves a read.
            let mut is_synced = !ops.iter().any(|op| op.action.is_write());
            self.sync(if is_synced { consistency } else { Consistency::Serializable }).await?;
            let deadline = Instant::now() + TIMEOUT;
            while Instant::now() < deadline {
                let (mut outcome, txn) = plan(&self.view(), self.keyspace, ops, Instant::now());
                if txn.then.is_empty() {
                    if is_synced {
                        return Ok(outcome);
                    }
                } else if let Some(revision) = self.commit(txn).await? {
                    (outcome.iter_mut().flatten())
                        .flat_map(|entry| [&mut entry.create_index, &mut entry.modify_index])
                        .filter(|index| **index == PENDING)
                        .for_each(|index| *index = revision);
                    return Ok(outcome);
                }
                self.sync(Consistency::Linearizable).await?;
                is_synced = true;
            }
            Err(Error::Busy.into())
        })
    }

    /// Returns the revision written, 0 if nothing changed, or `None` if a compare failed.
    pub(crate) async fn commit(&self, txn: Txn) -> Result<Option<u64>, Error> {
        let response = self.store.txn(txn).await?;
        let revision = response.changed.first().map_or(0, |(_, revision)| revision.get());
        self.shared.written.fetch_max(revision, Ordering::Relaxed);
        Ok(response.succeeded.then_some(revision))
    }

    async fn wait_for(&self, revision: u64, limit: Duration) -> Result<(), Error> {
        if *self.shared.revision.borrow() >= Some(revision) {
            return Ok(());
        }
        let mut current = self.shared.revision.subscribe();
        let reached = current.wait_for(|current| *current >= Some(revision));
        timeout(limit, reached).await.map(drop).map_err(|_| Error::Busy)
    }

    /// Watches the whole keyspace, so that the view reaches every revision that a read can report.
    async fn follow_store(self) {
        let mut backoff = StoreBackoff::default();
        // The first listing is local, so that stale reads work after a start without a quorum.
        let (kvs, revision) = loop {
            let request = RangeRequest::new(self.keyspace, KeyRange::all());
            match self.store.range(request, Consistency::Serializable).await {
                Ok(listing) => break (listing.kvs, listing.revision),
                Err(_) => backoff.wait().await,
            }
        };
        self.shared.apply(&RangeUpdate::Snapshot(RangeListing { kvs, revision }));
        let mut watcher = RangeWatcher::since(self.store, self.keyspace, KeyRange::all(), revision);
        loop {
            self.shared.apply(&watcher.next().await);
        }
    }
}

impl SharedKvView {
    fn apply(&self, update: &RangeUpdate) {
        let (mut view, now) = (self.view.write(), Instant::now());
        if update.is_snapshot() {
            *view = KvView::default();
        }
        update.changes().for_each(|(_, kv)| view.apply(kv, now));
        let revision = view.revision.max(update.revision().get());
        view.revision = revision;
        drop(view);
        self.revision.send_replace(Some(revision));
        if update.is_snapshot() {
            self.waiters.wake_all();
        } else {
            update.changes().for_each(|(_, kv)| self.waiters.wake(&kv.key));
        }
    }
}

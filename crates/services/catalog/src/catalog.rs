//! Keeps the view current, wakes its watchers, and commits changes.

use std::collections::{BTreeSet, HashMap};
use std::ops::Deref;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::{Mutex, RwLock};
use synod_controller::{RangeUpdate, RangeWatcher, StoreBackoff};
use synod_store::{
    BoxFuture, Compare, Consistency, Error, KeyRange, KeyValue, KeyspaceId, Op, OpResponse,
    RangeRequest, Revision, Store, Txn, WatchBatch,
};
use tokio::sync::watch;
use tokio::time::{Instant, timeout};

use crate::plan::plan;
use crate::{CatalogChange, CatalogError, CatalogQuery, CatalogView, keys};

/// The time limit for the view to catch up, and for retrying a change that conflicts with others.
const TIMEOUT: Duration = Duration::from_secs(10);

/// A handle to the catalog. It works only while [`run`](Self::run) is polled.
#[derive(Clone)]
pub struct Catalog {
    pub(crate) store: Arc<dyn Store>,
    pub(crate) keyspace: KeyspaceId,
    shared: Arc<SharedView>,
}

#[derive(Default)]
struct SharedView {
    view: RwLock<CatalogView>,
    /// The view's revision, or `None` until it is loaded.
    revision: watch::Sender<Option<Revision>>,
    /// The channel of each watched query, and its number of watches.
    watched: Mutex<HashMap<CatalogQuery, (watch::Sender<()>, usize)>>,
}

impl Catalog {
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
    pub fn view(&self) -> impl Deref<Target = CatalogView> + '_ {
        self.shared.view.read()
    }

    /// Returns whether the view is loaded. Until then, it is empty.
    #[must_use]
    pub fn is_loaded(&self) -> bool {
        self.shared.revision.borrow().is_some()
    }

    /// Waits until the view is loaded, which needs no quorum.
    ///
    /// # Errors
    /// Fails if that takes too long.
    pub async fn loaded(&self) -> Result<(), Error> {
        self.wait_for(Revision::ZERO).await
    }

    /// Waits until the view has every change that was acknowledged before the call.
    ///
    /// # Errors
    /// Fails if the store fails, or the view does not catch up in time.
    pub async fn sync(&self) -> Result<(), Error> {
        let request = RangeRequest::new(self.keyspace, KeyRange::key(keys::HEAD));
        let head = self.store.range(request, Consistency::Linearizable).await?;
        self.wait_for(head.kvs.first().map_or(Revision::ZERO, |kv| kv.mod_revision)).await
    }

    /// Watches a result. Call this before reading the view, so that no change is missed.
    #[must_use]
    pub fn watch(&self, query: CatalogQuery) -> CatalogWatch {
        let query = query.normalized();
        let mut watched = self.shared.watched.lock();
        let (sender, count) = watched.entry(query.clone()).or_default();
        *count += 1;
        CatalogWatch { changes: sender.subscribe(), query, shared: self.shared.clone() }
    }

    /// Commits a change of `node`, and waits until the view has it.
    ///
    /// # Errors
    /// Fails if the change is invalid, or the store fails.
    pub async fn apply(&self, node: &str, change: &CatalogChange) -> Result<(), CatalogError> {
        self.apply_with(node, change, &|_| Ok(ExtraTxn::default())).await.map(drop)
    }

    /// Like [`apply`](Self::apply), with further conditions and operations in the same transaction.
    /// Each attempt calls `extra` with the view that it is planned against. Returns `false`, and
    /// changes nothing, if one of those conditions fails.
    ///
    /// # Errors
    /// Fails if the change is invalid, or `extra` or the store fails.
    pub fn apply_with<'a>(
        &'a self,
        node: &'a str,
        change: &'a CatalogChange,
        extra: &'a FromView<'a, Result<ExtraTxn, CatalogError>>,
    ) -> BoxFuture<'a, Result<bool, CatalogError>> {
        Box::pin(async move {
            change.validate(node)?;
            self.commit(node, change, extra).await
        })
    }

    /// Like [`apply`](Self::apply), if `authorize` accepts the view that the change is planned against.
    ///
    /// # Errors
    /// Also fails with the error of `authorize`.
    pub async fn apply_if(
        &self,
        node: &str,
        change: &CatalogChange,
        authorize: &FromView<'_, Result<(), CatalogError>>,
    ) -> Result<(), CatalogError> {
        change.validate(node)?;
        self.commit(node, change, &|view| authorize(view).map(|()| ExtraTxn::default()))
            .await
            .map(drop)
    }

    /// Plans and commits a change until no other change conflicts with it. The first attempt assumes
    /// that the view is current, which saves a round trip.
    pub(crate) async fn commit(
        &self,
        node: &str,
        change: &CatalogChange,
        extra: &FromView<'_, Result<ExtraTxn, CatalogError>>,
    ) -> Result<bool, CatalogError> {
        self.loaded().await?;
        let deadline = Instant::now() + TIMEOUT;
        let mut is_synced = false;
        while Instant::now() < deadline {
            let (planned, revision) = {
                let view = self.view();
                let planned = extra(&view)
                    .and_then(|extra| Ok((plan(&view, self.keyspace, node, change)?, extra)));
                (planned, view.revision)
            };
            let is_planned = planned.is_ok();
            if is_planned || is_synced {
                let (mut txn, (conditions, ops)) = planned?;
                let changes_catalog = !txn.then.is_empty();
                txn.then.extend(ops);
                let outer = Txn { compares: conditions, ..Txn::new(vec![Op::Txn(txn)]) };
                let response = self.store.txn(outer).await?;
                let Some(OpResponse::Txn(inner)) = response.responses.first() else {
                    return Ok(false);
                };
                if inner.succeeded {
                    let changed = response.changed.iter().find(|(id, _)| *id == self.keyspace);
                    if let Some((_, revision)) = changed.filter(|_| changes_catalog) {
                        // The change is committed even if the view lags.
                        _ = self.wait_for(*revision).await;
                    }
                    return Ok(true);
                }
            }
            self.sync().await?;
            if is_planned && self.view().revision == revision {
                // The view was current, so the conflict is with a record that it ignores.
                return Err(CatalogError::Invalid(format!(
                    "A record of node {node:?} is damaged or from a newer release; the server's log names it"
                )));
            }
            is_synced = true;
        }
        Err(Error::Busy.into())
    }

    async fn wait_for(&self, revision: Revision) -> Result<(), Error> {
        let mut current = self.shared.revision.subscribe();
        let reached = current.wait_for(|current| *current >= Some(revision));
        timeout(TIMEOUT, reached).await.map(drop).map_err(|_| Error::Busy)
    }

    async fn follow_store(self) {
        let range = KeyRange::prefix(keys::PREFIX);
        let mut backoff = StoreBackoff::default();
        // The first listing is local, so that a server that starts without a quorum serves DNS.
        let revision = loop {
            let request = RangeRequest::new(self.keyspace, range.clone());
            if let Ok(listing) = self.store.range(request, Consistency::Serializable).await {
                self.shared.replace(&listing.kvs, listing.revision);
                break listing.revision;
            }
            backoff.wait().await;
        };
        let mut watcher = RangeWatcher::since(self.store, self.keyspace, range, revision);
        loop {
            match watcher.next().await {
                RangeUpdate::Snapshot(listing) => {
                    self.shared.replace(&listing.kvs, listing.revision);
                }
                RangeUpdate::Delta(batch) => self.shared.update(&batch),
            }
        }
    }
}

type FromView<'a, T> = dyn Fn(&CatalogView) -> T + Sync + 'a;
type ExtraTxn = (Vec<Compare>, Vec<Op>);

impl SharedView {
    fn replace(&self, kvs: &[Arc<KeyValue>], revision: Revision) {
        let new = CatalogView::from_listing(kvs, revision.get());
        let old = std::mem::replace(&mut *self.view.write(), new);
        self.revision.send_replace(Some(revision));
        let view = self.view.read();
        for (query, (sender, _)) in &*self.watched.lock() {
            if view.index(query) != old.index(query) {
                sender.send_replace(());
            }
        }
    }

    fn update(&self, batch: &WatchBatch) {
        let mut view = self.view.write();
        let topics: BTreeSet<_> =
            batch.events.iter().flat_map(|event| view.apply(&event.kv)).collect();
        view.revision = view.revision.max(batch.revision.get());
        drop(view);
        let view = self.view.read();
        self.revision.send_replace(Some(Revision::new(view.revision)));
        let watched = self.watched.lock();
        for query in topics.iter().flat_map(|topic| view.queries_of(topic)) {
            if let Some((sender, _)) = watched.get(&query) {
                sender.send_replace(());
            }
        }
    }
}

/// A subscription to the changes of one result.
pub struct CatalogWatch {
    changes: watch::Receiver<()>,
    query: CatalogQuery,
    shared: Arc<SharedView>,
}

impl CatalogWatch {
    /// Waits for a change since the watch was created or this last returned. Cancel safe.
    pub async fn changed(&mut self) {
        // The sender lives as long as any of its watches.
        _ = self.changes.changed().await;
    }
}

impl Drop for CatalogWatch {
    fn drop(&mut self) {
        let mut watched = self.shared.watched.lock();
        match watched.get_mut(&self.query) {
            Some((_, count)) if *count > 1 => *count -= 1,
            _ => _ = watched.remove(&self.query),
        }
    }
}

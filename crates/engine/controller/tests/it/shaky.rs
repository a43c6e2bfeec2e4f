//! A store that takes its time, and fails when it is told to.

use std::sync::{Arc, Mutex};

use synod_store::{
    AttachedKey, BoxFuture, Capabilities, Consistency, DeleteRange, Error, KeyRange, KeyspaceId,
    LeaseId, LeaseStatus, Op, Put, RangeRequest, RangeResponse, Revision, SYNOD, Stats, Store, Txn,
    TxnResponse, Watch, WatchRequest,
};
use synod_testkit::MemoryStore;
use tokio::sync::{mpsc, watch};
use tokio::task::yield_now;

#[derive(Default)]
pub(crate) struct Shaky {
    inner: MemoryStore,
    /// What the next reads and watches come to.
    failures: Mutex<Vec<Error>>,
    /// Marked changed to end all watches.
    cut: watch::Sender<()>,
}

pub(crate) fn away() -> Error {
    Error::Unreachable { reason: "it is away".into() }
}

impl Shaky {
    pub(crate) fn new() -> Arc<Self> {
        Arc::default()
    }

    /// Ends all watches, and has so many calls fail that read or watch.
    pub(crate) fn fail(&self, error: &Error, calls: usize) {
        self.failures.lock().unwrap().extend(vec![error.clone(); calls]);
        self.cut.send_replace(());
    }

    fn answer(&self) -> Result<(), Error> {
        self.failures.lock().unwrap().pop().map_or(Ok(()), Err)
    }

    pub(crate) async fn put(&self, key: &str, value: &str) -> Revision {
        self.change(Op::Put(Put::new(SYNOD, key, value))).await.expect("a put is a change")
    }

    pub(crate) async fn delete(&self, key: &str) -> Option<Revision> {
        self.change(Op::Delete(DeleteRange::new(SYNOD, KeyRange::key(key)))).await
    }

    async fn change(&self, op: Op) -> Option<Revision> {
        let done = self.inner.txn(Txn::new(vec![op])).await.unwrap();
        done.changed.first().map(|(_, revision)| *revision)
    }
}

impl Store for Shaky {
    fn capabilities(&self) -> Capabilities {
        self.inner.capabilities()
    }

    fn create_keyspace<'a>(
        &'a self,
        name: &'a str,
        quota_bytes: u64,
    ) -> BoxFuture<'a, Result<KeyspaceId, Error>> {
        self.inner.create_keyspace(name, quota_bytes)
    }

    fn txn(&self, txn: Txn) -> BoxFuture<'_, Result<TxnResponse, Error>> {
        self.inner.txn(txn)
    }

    fn range(
        &self,
        request: RangeRequest,
        consistency: Consistency,
    ) -> BoxFuture<'_, Result<RangeResponse, Error>> {
        Box::pin(async move {
            yield_now().await;
            self.answer()?;
            let found = self.inner.range(request, consistency).await;
            yield_now().await;
            found
        })
    }

    fn watch(&self, request: WatchRequest) -> BoxFuture<'_, Result<Watch, Error>> {
        Box::pin(async move {
            yield_now().await;
            self.answer()?;
            let mut cut = self.cut.subscribe();
            let mut inner = self.inner.watch(request).await?;
            let (start, (batches, received)) = (inner.start(), mpsc::channel(4));
            tokio::spawn(async move {
                while let Ok(place) = batches.reserve().await {
                    let batch = tokio::select! {
                        biased;
                        _ = cut.changed() => Err(away()),
                        () = batches.closed() => return,
                        batch = inner.next() => batch,
                    };
                    let is_over = batch.is_err();
                    place.send(batch);
                    if is_over {
                        return;
                    }
                }
            });
            yield_now().await;
            Ok(Watch::new(received, start))
        })
    }

    fn stats(&self, keyspace: KeyspaceId) -> BoxFuture<'_, Result<Stats, Error>> {
        self.inner.stats(keyspace)
    }

    fn compact(
        &self,
        keyspace: KeyspaceId,
        revision: Revision,
    ) -> BoxFuture<'_, Result<(), Error>> {
        self.inner.compact(keyspace, revision)
    }

    fn lease_grant(
        &self,
        id: Option<LeaseId>,
        ttl: std::time::Duration,
    ) -> BoxFuture<'_, Result<LeaseStatus, Error>> {
        self.inner.lease_grant(id, ttl)
    }

    fn lease_keep_alive(&self, id: LeaseId) -> BoxFuture<'_, Result<LeaseStatus, Error>> {
        self.inner.lease_keep_alive(id)
    }

    fn lease_keys(&self, id: LeaseId) -> BoxFuture<'_, Result<Vec<AttachedKey>, Error>> {
        self.inner.lease_keys(id)
    }

    fn lease_revoke(&self, id: LeaseId) -> BoxFuture<'_, Result<(), Error>> {
        self.inner.lease_revoke(id)
    }

    fn lease_status(&self, id: LeaseId) -> BoxFuture<'_, Result<LeaseStatus, Error>> {
        self.inner.lease_status(id)
    }

    fn leases(&self) -> BoxFuture<'_, Result<Vec<LeaseId>, Error>> {
        self.inner.leases()
    }
}

//! A node's copy of the keyspace `synod`, which stays readable while the store is unreachable.
//!
//! One watch on the store feeds all local watches.

mod contents;

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use synod_controller::RangeWatcher;
use synod_store::{
    AttachedKey, BoxFuture, Consistency, Error, KeyRange, KeyspaceId, KeyspaceStats, LeaseId,
    LeaseStatus, RangeRequest, RangeResponse, Revision, SYNOD, Store, StoreCapabilities, Txn,
    TxnResponse, Watch, WatchRequest,
};

use crate::contents::CacheContents;

/// Serves watches and plain reads of the keyspace `synod` from memory, and forwards other calls.
///
/// A plain read may be stale, whatever consistency it asks for. Use this store only for components
/// that follow each read with a watch.
pub struct CachedStore {
    upstream: Arc<dyn Store>,
    contents: Mutex<CacheContents>,
}

impl CachedStore {
    /// Loads the keyspace. The returned future keeps the copy current, and never completes.
    ///
    /// # Errors
    /// Fails if the store fails.
    pub async fn load(
        upstream: Arc<dyn Store>,
    ) -> Result<(Arc<Self>, BoxFuture<'static, ()>), Error> {
        let mut watcher = RangeWatcher::new(Arc::clone(&upstream), SYNOD, [KeyRange::all()]);
        let mut contents = CacheContents::default();
        contents.apply(watcher.try_next().await?);
        let store = Arc::new(Self { upstream, contents: Mutex::new(contents) });
        let updated = Arc::clone(&store);
        let follow = async move {
            loop {
                let update = watcher.next().await;
                updated.contents.lock().apply(update);
            }
        };
        Ok((store, Box::pin(follow)))
    }
}

impl Store for CachedStore {
    fn capabilities(&self) -> StoreCapabilities {
        StoreCapabilities { streams: false, sessions: false, ..self.upstream.capabilities() }
    }

    fn range(
        &self,
        request: RangeRequest,
        consistency: Consistency,
    ) -> BoxFuture<'_, Result<RangeResponse, Error>> {
        if request != RangeRequest::new(SYNOD, request.range.clone()) {
            return self.upstream.range(request, consistency);
        }
        Box::pin(async move { Ok(self.contents.lock().range(&request.range)) })
    }

    fn watch(&self, request: WatchRequest) -> BoxFuture<'_, Result<Watch, Error>> {
        if request.keyspace != SYNOD {
            return self.upstream.watch(request);
        }
        Box::pin(async move { self.contents.lock().watch(request.range, request.from) })
    }

    fn create_keyspace<'a>(
        &'a self,
        name: &'a str,
        quota_bytes: u64,
    ) -> BoxFuture<'a, Result<KeyspaceId, Error>> {
        self.upstream.create_keyspace(name, quota_bytes)
    }

    fn txn(&self, txn: Txn) -> BoxFuture<'_, Result<TxnResponse, Error>> {
        self.upstream.txn(txn)
    }

    fn stats(&self, keyspace: KeyspaceId) -> BoxFuture<'_, Result<KeyspaceStats, Error>> {
        self.upstream.stats(keyspace)
    }

    fn compact(
        &self,
        keyspace: KeyspaceId,
        revision: Revision,
    ) -> BoxFuture<'_, Result<(), Error>> {
        self.upstream.compact(keyspace, revision)
    }

    fn lease_grant(
        &self,
        id: Option<LeaseId>,
        ttl: Duration,
    ) -> BoxFuture<'_, Result<LeaseStatus, Error>> {
        self.upstream.lease_grant(id, ttl)
    }

    fn lease_keep_alive(&self, id: LeaseId) -> BoxFuture<'_, Result<LeaseStatus, Error>> {
        self.upstream.lease_keep_alive(id)
    }

    fn lease_keys(&self, id: LeaseId) -> BoxFuture<'_, Result<Vec<AttachedKey>, Error>> {
        self.upstream.lease_keys(id)
    }

    fn lease_revoke(&self, id: LeaseId) -> BoxFuture<'_, Result<(), Error>> {
        self.upstream.lease_revoke(id)
    }

    fn lease_status(&self, id: LeaseId) -> BoxFuture<'_, Result<LeaseStatus, Error>> {
        self.upstream.lease_status(id)
    }

    fn leases(&self) -> BoxFuture<'_, Result<Vec<LeaseId>, Error>> {
        self.upstream.leases()
    }
}

//! A stub of `CallContext` without access control.

use std::sync::Arc;

use synod_store::{
    Consistency, Error as StoreError, KeyspaceId, RangeRequest, RangeResponse, SYNOD, Store, Txn,
    TxnResponse,
};

use crate::Error;
use crate::status_cache::StatusCache;
use crate::store::ModelStore;
use crate::sync::Tasks;
use crate::watchers::WatchHub;

#[derive(Clone)]
pub(crate) struct CallContext {
    pub(crate) store: Arc<dyn Store>,
    pub(crate) keyspace: KeyspaceId,
    pub(crate) status_cache: Arc<StatusCache>,
    pub(crate) hub: Arc<WatchHub>,
    pub(crate) tasks: Tasks,
}

impl CallContext {
    pub(crate) async fn start() -> Result<Self, StoreError> {
        let store: Arc<dyn Store> = Arc::new(ModelStore::default());
        let (status_cache, tasks) = (Arc::new(StatusCache::new()), Tasks::new());
        let hub = WatchHub::start(&store, SYNOD, Arc::clone(&status_cache), &tasks).await?;
        Ok(Self { store, keyspace: SYNOD, status_cache, hub, tasks })
    }

    pub(crate) async fn txn(&self, txn: Txn) -> Result<TxnResponse, Error> {
        Ok(self.store.txn(txn).await?)
    }

    pub(crate) async fn range(
        &self,
        request: RangeRequest,
        consistency: Consistency,
    ) -> Result<RangeResponse, Error> {
        Ok(self.store.range(request, consistency).await?)
    }
}

//! What a call works with, where everything is permitted.

use std::sync::Arc;

use synod_store::{
    Consistency, Error as StoreError, KeyspaceId, RangeRequest, RangeResponse, SYNOD, Store, Txn,
    TxnResponse,
};

use crate::Error;
use crate::standing::Standing;
use crate::store::Model;
use crate::sync::Tasks;
use crate::watchers::Hub;

#[derive(Clone)]
pub(crate) struct Shared {
    pub(crate) store: Arc<dyn Store>,
    pub(crate) keyspace: KeyspaceId,
    pub(crate) standing: Arc<Standing>,
    pub(crate) hub: Arc<Hub>,
    pub(crate) tasks: Tasks,
}

impl Shared {
    pub(crate) async fn start() -> Result<Self, StoreError> {
        let store: Arc<dyn Store> = Arc::new(Model::default());
        let (standing, tasks) = (Arc::new(Standing::new()), Tasks::new());
        let hub = Hub::start(&store, SYNOD, Arc::clone(&standing), &tasks).await?;
        Ok(Self { store, keyspace: SYNOD, standing, hub, tasks })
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

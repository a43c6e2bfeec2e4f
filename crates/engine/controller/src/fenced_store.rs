//! A store whose transactions apply only while an epoch is held.

use std::time::Duration;

use synod_keyspace::{AttachedKey, Command, CommandOutcome, KeyspaceStats, RequestOrigin};
use synod_store::{
    BoxFuture, Compare, CompareOp, Consistency, Error, KeyCheck, KeyRange, KeyspaceId, LeaseId,
    LeaseStatus, Op, OpResponse, RangeRequest, RangeResponse, RecordsRequest, RecordsResponse,
    Revision, SYNOD, Store, StoreCapabilities, Txn, TxnResponse, Watch, WatchRequest,
};

use crate::Epoch;

/// Fences each call of [`Store::txn`], which fails with [`Error::Denied`] once the epoch is lost.
/// Other calls pass unchanged.
pub struct FencedStore(pub Epoch);

impl Store for FencedStore {
    fn capabilities(&self) -> StoreCapabilities {
        let inner = self.0.store.capabilities();
        StoreCapabilities { max_ops: inner.max_ops.saturating_sub(1), ..inner }
    }

    fn txn(&self, txn: Txn) -> BoxFuture<'_, Result<TxnResponse, Error>> {
        let Epoch { store, key, create_revision, .. } = &self.0;
        let check = KeyCheck::CreateRevision(CompareOp::Equal, *create_revision);
        let holds_epoch = Compare { keyspace: SYNOD, range: KeyRange::key(&**key), check };
        let response = store.txn(Txn::new(vec![Op::Txn(txn)]).when(holds_epoch));
        Box::pin(async move {
            let TxnResponse { changed, mut responses, .. } = response.await?;
            match responses.pop() {
                Some(OpResponse::Txn(inner)) => Ok(TxnResponse { changed, ..inner }),
                _ => Err(Error::Denied { reason: format!("this process no longer holds {key}") }),
            }
        })
    }

    fn create_keyspace<'a>(
        &'a self,
        name: &'a str,
        quota_bytes: u64,
    ) -> BoxFuture<'a, Result<KeyspaceId, Error>> {
        self.0.store.create_keyspace(name, quota_bytes)
    }

    fn range(
        &self,
        request: RangeRequest,
        consistency: Consistency,
    ) -> BoxFuture<'_, Result<RangeResponse, Error>> {
        self.0.store.range(request, consistency)
    }

    fn watch(&self, request: WatchRequest) -> BoxFuture<'_, Result<Watch, Error>> {
        self.0.store.watch(request)
    }

    fn stats(&self, keyspace: KeyspaceId) -> BoxFuture<'_, Result<KeyspaceStats, Error>> {
        self.0.store.stats(keyspace)
    }

    fn compact(
        &self,
        keyspace: KeyspaceId,
        revision: Revision,
    ) -> BoxFuture<'_, Result<(), Error>> {
        self.0.store.compact(keyspace, revision)
    }

    fn lease_grant(
        &self,
        id: Option<LeaseId>,
        ttl: Duration,
    ) -> BoxFuture<'_, Result<LeaseStatus, Error>> {
        self.0.store.lease_grant(id, ttl)
    }

    fn lease_keep_alive(&self, id: LeaseId) -> BoxFuture<'_, Result<LeaseStatus, Error>> {
        self.0.store.lease_keep_alive(id)
    }

    fn lease_keys(&self, id: LeaseId) -> BoxFuture<'_, Result<Vec<AttachedKey>, Error>> {
        self.0.store.lease_keys(id)
    }

    fn lease_revoke(&self, id: LeaseId) -> BoxFuture<'_, Result<(), Error>> {
        self.0.store.lease_revoke(id)
    }

    fn lease_status(&self, id: LeaseId) -> BoxFuture<'_, Result<LeaseStatus, Error>> {
        self.0.store.lease_status(id)
    }

    fn leases(&self) -> BoxFuture<'_, Result<Vec<LeaseId>, Error>> {
        self.0.store.leases()
    }

    fn records(
        &self,
        request: RecordsRequest,
        consistency: Consistency,
    ) -> BoxFuture<'_, Result<RecordsResponse, Error>> {
        self.0.store.records(request, consistency)
    }

    fn apply_once(
        &self,
        origin: RequestOrigin,
        command: Command,
    ) -> BoxFuture<'_, Result<CommandOutcome, Error>> {
        self.0.store.apply_once(origin, command)
    }
}

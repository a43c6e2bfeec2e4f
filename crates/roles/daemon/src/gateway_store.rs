//! The store that the daemon serves to the gateway process.

use std::sync::Arc;
use std::time::Duration;

use synod_base::ClientId;
use synod_keyspace::{Command, CommandOutcome, RequestOrigin};
use synod_store::{
    AttachedKey, BoxFuture, Consistency, Error, KeyspaceId, KeyspaceStats, LeaseId, LeaseStatus,
    RangeRequest, RangeResponse, RecordsRequest, RecordsResponse, Revision, Store,
    StoreCapabilities, Txn, TxnResponse, Watch, WatchRequest,
};

/// The session id that the gateway gets if the store has no sessions.
const PLACEHOLDER_SESSION: ClientId = ClientId::new(1);

/// Lets the gateway write to a store without client sessions, such as etcd.
///
/// A native client sends every write in a session. Without one in the store, a resent write may
/// apply twice. The gateway tolerates that: it only puts and deletes address records, which is
/// idempotent.
pub(crate) struct GatewayStore(pub(crate) Arc<dyn Store>);

impl Store for GatewayStore {
    fn capabilities(&self) -> StoreCapabilities {
        self.0.capabilities()
    }

    fn create_keyspace<'a>(
        &'a self,
        name: &'a str,
        quota_bytes: u64,
    ) -> BoxFuture<'a, Result<KeyspaceId, Error>> {
        self.0.create_keyspace(name, quota_bytes)
    }

    fn txn(&self, txn: Txn) -> BoxFuture<'_, Result<TxnResponse, Error>> {
        self.0.txn(txn)
    }

    fn range(
        &self,
        request: RangeRequest,
        consistency: Consistency,
    ) -> BoxFuture<'_, Result<RangeResponse, Error>> {
        self.0.range(request, consistency)
    }

    fn watch(&self, request: WatchRequest) -> BoxFuture<'_, Result<Watch, Error>> {
        self.0.watch(request)
    }

    fn stats(&self, keyspace: KeyspaceId) -> BoxFuture<'_, Result<KeyspaceStats, Error>> {
        self.0.stats(keyspace)
    }

    fn compact(
        &self,
        keyspace: KeyspaceId,
        revision: Revision,
    ) -> BoxFuture<'_, Result<(), Error>> {
        self.0.compact(keyspace, revision)
    }

    fn lease_grant(
        &self,
        id: Option<LeaseId>,
        ttl: Duration,
    ) -> BoxFuture<'_, Result<LeaseStatus, Error>> {
        self.0.lease_grant(id, ttl)
    }

    fn lease_keep_alive(&self, id: LeaseId) -> BoxFuture<'_, Result<LeaseStatus, Error>> {
        self.0.lease_keep_alive(id)
    }

    fn lease_keys(&self, id: LeaseId) -> BoxFuture<'_, Result<Vec<AttachedKey>, Error>> {
        self.0.lease_keys(id)
    }

    fn lease_revoke(&self, id: LeaseId) -> BoxFuture<'_, Result<(), Error>> {
        self.0.lease_revoke(id)
    }

    fn lease_status(&self, id: LeaseId) -> BoxFuture<'_, Result<LeaseStatus, Error>> {
        self.0.lease_status(id)
    }

    fn leases(&self) -> BoxFuture<'_, Result<Vec<LeaseId>, Error>> {
        self.0.leases()
    }

    fn records(
        &self,
        request: RecordsRequest,
        consistency: Consistency,
    ) -> BoxFuture<'_, Result<RecordsResponse, Error>> {
        self.0.records(request, consistency)
    }

    fn apply_once(
        &self,
        origin: RequestOrigin,
        command: Command,
    ) -> BoxFuture<'_, Result<CommandOutcome, Error>> {
        if self.0.capabilities().sessions {
            return self.0.apply_once(origin, command);
        }
        Box::pin(async move {
            match command {
                Command::SessionOpen => Ok(CommandOutcome::SessionOpened(PLACEHOLDER_SESSION)),
                Command::Txn(txn) => self.txn(txn).await.map(CommandOutcome::Txn),
                command => self.0.apply_once(origin, command).await,
            }
        })
    }
}

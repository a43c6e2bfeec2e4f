//! A `Store` over the state machine that yields between steps, so that shuttle can interleave other
//! tasks.

use std::sync::Arc;
use std::time::Duration;

use shuttle::future::{spawn, yield_now};
use synod_keyspace::{
    Command, CommandOutcome, CommandRequest, Keyspaces, KeyspacesConfig, PollBudget, RequestOrigin,
    WatchCursor,
};
use synod_store::{
    AttachedKey, BoxFuture, Consistency, Error, KeyspaceId, KeyspaceStats, LeaseId, LeaseStatus,
    RangeRequest, RangeResponse, Revision, Store, StoreCapabilities, Txn, TxnResponse, Watch,
    WatchBatch, WatchRequest,
};
use tokio::sync::{mpsc, watch};

use crate::sync::{Mutex, MutexGuard};

/// Batches buffered per watch.
const WATCH_BATCHES: usize = 2;

#[derive(Clone)]
pub(crate) struct ModelStore {
    keyspaces: Arc<Mutex<Keyspaces>>,
    changed: watch::Sender<()>,
}

impl Default for ModelStore {
    fn default() -> Self {
        let keyspaces = Arc::new(Mutex::new(Keyspaces::new(KeyspacesConfig::default())));
        Self { keyspaces, changed: watch::Sender::new(()) }
    }
}

impl ModelStore {
    fn keyspaces(&self) -> MutexGuard<'_, Keyspaces> {
        self.keyspaces.lock().unwrap()
    }

    async fn apply(&self, command: Command) -> Result<CommandOutcome, Error> {
        yield_now().await;
        let request =
            CommandRequest { origin: RequestOrigin::default(), time: Default::default(), command };
        let applied = {
            let mut keyspaces = self.keyspaces();
            let index = keyspaces.applied_index().next();
            keyspaces.apply(index, &request)?
        };
        self.changed.send_replace(());
        // Simulate the latency of the response.
        yield_now().await;
        Ok(applied.outcome)
    }

    /// Forwards events from the history until the watch is dropped.
    async fn feed(self, mut cursor: WatchCursor, batches: mpsc::Sender<Result<WatchBatch, Error>>) {
        let mut changed = self.changed.subscribe();
        while let Ok(permit) = batches.reserve().await {
            let polled = self.keyspaces().poll(&mut cursor, PollBudget::default());
            match polled {
                Err(error) => return permit.send(Err(error.into())),
                Ok(polled) if polled.events.is_empty() => {
                    let _ = changed.changed().await;
                }
                Ok(polled) => {
                    let (events, revision) = (polled.events, polled.revision);
                    permit.send(Ok(WatchBatch { events, revision }));
                }
            }
        }
    }
}

fn unsupported<T>() -> BoxFuture<'static, Result<T, Error>> {
    Box::pin(async {
        Err(Error::Unsupported { feature: "this request in the model store".into() })
    })
}

impl Store for ModelStore {
    fn capabilities(&self) -> StoreCapabilities {
        synod_testkit::MemoryStore::new().capabilities()
    }

    fn create_keyspace<'a>(
        &'a self,
        _: &'a str,
        _: u64,
    ) -> BoxFuture<'a, Result<KeyspaceId, Error>> {
        unsupported()
    }

    fn txn(&self, txn: Txn) -> BoxFuture<'_, Result<TxnResponse, Error>> {
        Box::pin(async move {
            match self.apply(Command::Txn(txn)).await? {
                CommandOutcome::Txn(response) => Ok(response),
                other => unreachable!("expected a transaction outcome, got {other:?}"),
            }
        })
    }

    fn range(
        &self,
        request: RangeRequest,
        _: Consistency,
    ) -> BoxFuture<'_, Result<RangeResponse, Error>> {
        Box::pin(async move {
            let found = self.keyspaces().range(&request)?;
            yield_now().await;
            Ok(found)
        })
    }

    fn watch(&self, request: WatchRequest) -> BoxFuture<'_, Result<Watch, Error>> {
        Box::pin(async move {
            let WatchRequest { keyspace, range, from } = request;
            let cursor = self.keyspaces().watch(keyspace, range, from)?;
            let start = cursor.next;
            let (batches, receiver) = mpsc::channel(WATCH_BATCHES);
            drop(spawn(self.clone().feed(cursor, batches)));
            yield_now().await;
            Ok(Watch::new(receiver, start))
        })
    }

    fn stats(&self, keyspace: KeyspaceId) -> BoxFuture<'_, Result<KeyspaceStats, Error>> {
        Box::pin(async move {
            let stats = self.keyspaces().stats(keyspace)?;
            yield_now().await;
            Ok(stats)
        })
    }

    fn compact(&self, _: KeyspaceId, _: Revision) -> BoxFuture<'_, Result<(), Error>> {
        unsupported()
    }

    fn lease_grant(
        &self,
        id: Option<LeaseId>,
        ttl: Duration,
    ) -> BoxFuture<'_, Result<LeaseStatus, Error>> {
        Box::pin(async move {
            match self.apply(Command::LeaseGrant { id: id.unwrap_or_default(), ttl }).await? {
                CommandOutcome::LeaseGranted(lease) => {
                    Ok(LeaseStatus { id: lease.id, ttl, remaining: ttl })
                }
                other => unreachable!("expected a granted lease, got {other:?}"),
            }
        })
    }

    fn lease_keep_alive(&self, _: LeaseId) -> BoxFuture<'_, Result<LeaseStatus, Error>> {
        unsupported()
    }

    fn lease_keys(&self, _: LeaseId) -> BoxFuture<'_, Result<Vec<AttachedKey>, Error>> {
        unsupported()
    }

    fn lease_revoke(&self, id: LeaseId) -> BoxFuture<'_, Result<(), Error>> {
        Box::pin(async move { self.apply(Command::LeaseRevoke { id }).await.map(drop) })
    }

    fn lease_status(&self, _: LeaseId) -> BoxFuture<'_, Result<LeaseStatus, Error>> {
        unsupported()
    }

    fn leases(&self) -> BoxFuture<'_, Result<Vec<LeaseId>, Error>> {
        unsupported()
    }
}

//! The store that the daemon serves to the gateway process, with only the [`rights`] that it needs.

mod rights;

use std::sync::Arc;
use std::time::Duration;

use synod_base::ClientId;
use synod_keyspace::{Command, CommandOutcome, RequestOrigin};
use synod_store::{
    AttachedKey, BoxFuture, Cluster, ClusterChangeError, Consistency, Error, KeyspaceId,
    KeyspaceStats, LeaseId, LeaseStatus, MemberId, MemberInfo, MemberStatus, NewMember,
    RangeRequest, RangeResponse, Revision, SYNOD, SnapshotStream, Store, StoreCapabilities, Txn,
    TxnResponse, Watch, WatchBatch, WatchRequest,
};
use synod_task::{TaskKind, Tasks};
use tokio::sync::mpsc;
use tokio::time::timeout;

use crate::gateway_credentials::{CredentialSync, may_use_credentials};

const WATCH_TASK: TaskKind = TaskKind::transient("gateway-watch");
const PLACEHOLDER_SESSION: ClientId = ClientId::new(1);
/// The longest that a changed app waits for its credentials to reach the gateway.
const CREDENTIALS_TIMEOUT: Duration = Duration::from_secs(2);

pub(crate) struct GatewayStore {
    pub(crate) store: Arc<dyn Store>,
    pub(crate) cluster: Arc<dyn Cluster>,
    /// Set in a cluster, where the gateway must be able to connect without servers.
    pub(crate) fixed_status: Option<MemberStatus>,
    pub(crate) node: String,
    pub(crate) credentials: Arc<CredentialSync>,
    pub(crate) tasks: Tasks,
}

impl Store for GatewayStore {
    fn capabilities(&self) -> StoreCapabilities {
        self.store.capabilities()
    }

    fn txn(&self, txn: Txn) -> BoxFuture<'_, Result<TxnResponse, Error>> {
        if rights::allows_txn(&self.node, &txn) { self.store.txn(txn) } else { denied() }
    }

    /// The gateway gets no real session: etcd has none, and naming another client's would return
    /// that client's outcomes. A resent write may therefore apply twice, which is harmless for
    /// address records.
    fn apply_once(
        &self,
        _: RequestOrigin,
        command: Command,
    ) -> BoxFuture<'_, Result<CommandOutcome, Error>> {
        Box::pin(async move {
            match command {
                Command::SessionOpen => Ok(CommandOutcome::SessionOpened(PLACEHOLDER_SESSION)),
                Command::Txn(txn) => self.txn(txn).await.map(CommandOutcome::Txn),
                _ => denied().await,
            }
        })
    }

    fn range(
        &self,
        request: RangeRequest,
        consistency: Consistency,
    ) -> BoxFuture<'_, Result<RangeResponse, Error>> {
        if !rights::allows_range(&request) {
            return denied();
        }
        Box::pin(async move {
            let mut response = self.store.range(request, consistency).await?;
            response.kvs.retain(|kv| rights::is_readable(&kv.key));
            response.count = response.kvs.len();
            Ok(response)
        })
    }

    fn watch(&self, request: WatchRequest) -> BoxFuture<'_, Result<Watch, Error>> {
        if request.keyspace != SYNOD {
            return denied();
        }
        Box::pin(async move {
            let source = self.store.watch(request).await?;
            // The source does the buffering.
            let (sender, batches) = mpsc::channel(1);
            let watch = Watch::new(batches, source.start());
            self.tasks.spawn(WATCH_TASK, relay(source, sender, self.credentials.clone()));
            Ok(watch)
        })
    }

    fn create_keyspace<'a>(
        &'a self,
        _: &'a str,
        _: u64,
    ) -> BoxFuture<'a, Result<KeyspaceId, Error>> {
        denied()
    }

    fn stats(&self, _: KeyspaceId) -> BoxFuture<'_, Result<KeyspaceStats, Error>> {
        denied()
    }

    fn compact(&self, _: KeyspaceId, _: Revision) -> BoxFuture<'_, Result<(), Error>> {
        denied()
    }

    fn lease_grant(
        &self,
        _: Option<LeaseId>,
        _: Duration,
    ) -> BoxFuture<'_, Result<LeaseStatus, Error>> {
        denied()
    }

    fn lease_keep_alive(&self, _: LeaseId) -> BoxFuture<'_, Result<LeaseStatus, Error>> {
        denied()
    }

    fn lease_keys(&self, _: LeaseId) -> BoxFuture<'_, Result<Vec<AttachedKey>, Error>> {
        denied()
    }

    fn lease_revoke(&self, _: LeaseId) -> BoxFuture<'_, Result<(), Error>> {
        denied()
    }

    fn lease_status(&self, _: LeaseId) -> BoxFuture<'_, Result<LeaseStatus, Error>> {
        denied()
    }

    fn leases(&self) -> BoxFuture<'_, Result<Vec<LeaseId>, Error>> {
        denied()
    }
}

impl Cluster for GatewayStore {
    /// A native client checks its connection with this call.
    fn status(&self) -> BoxFuture<'_, Result<MemberStatus, Error>> {
        match &self.fixed_status {
            Some(status) => Box::pin(async { Ok(status.clone()) }),
            None => self.cluster.status(),
        }
    }

    fn runs_pbft(&self) -> bool {
        self.cluster.runs_pbft()
    }

    fn members(&self, _: Consistency) -> BoxFuture<'_, Result<Vec<MemberInfo>, Error>> {
        denied()
    }

    fn add_member(&self, _: NewMember) -> BoxFuture<'_, Result<MemberInfo, ClusterChangeError>> {
        denied()
    }

    fn remove_member(&self, _: MemberId) -> BoxFuture<'_, Result<(), ClusterChangeError>> {
        denied()
    }

    fn promote_member(&self, _: MemberId) -> BoxFuture<'_, Result<(), ClusterChangeError>> {
        denied()
    }

    fn update_member(
        &self,
        _: MemberId,
        _: Vec<String>,
    ) -> BoxFuture<'_, Result<(), ClusterChangeError>> {
        denied()
    }

    fn transfer_leadership(
        &self,
        _: Option<MemberId>,
    ) -> BoxFuture<'_, Result<MemberId, ClusterChangeError>> {
        denied()
    }

    fn invite(&self, _: Duration) -> BoxFuture<'_, Result<String, ClusterChangeError>> {
        denied()
    }

    fn snapshot(&self) -> BoxFuture<'_, Result<SnapshotStream, Error>> {
        denied()
    }
}

/// Passes on the readable events, each app after its credentials. A batch that becomes empty still
/// advances the gateway's revision.
async fn relay(
    mut source: Watch,
    sender: mpsc::Sender<Result<WatchBatch, Error>>,
    credentials: Arc<CredentialSync>,
) {
    loop {
        let mut next = tokio::select! {
            biased;
            () = sender.closed() => return,
            next = source.next() => next,
        };
        if let Ok(batch) = &mut next {
            batch.events.retain(|event| rights::is_readable(&event.kv.key));
            if batch.events.iter().any(|event| may_use_credentials(&event.kv)) {
                // Without its secrets, a route refuses requests until they arrive.
                let _ = timeout(CREDENTIALS_TIMEOUT, credentials.push()).await;
            }
        }
        let is_last = next.is_err();
        if sender.send(next).await.is_err() || is_last {
            return;
        }
    }
}

fn denied<'a, T, E: From<Error>>() -> BoxFuture<'a, Result<T, E>> {
    let reason = "the gateway may only read what it routes by, and write its addresses";
    Box::pin(async move { Err(Error::Denied { reason: reason.to_owned() }.into()) })
}

//! The port, spoken to a member in this process.

use std::time::{Duration, Instant};

use synod_base::{KeyspaceId, LeaseId, LogIndex, Revision};
use synod_keyspace::{
    ApplyEffects, Command, CommandOutcome, RangeRequest, RangeResponse, RequestLimits,
    RequestOrigin, Txn, TxnResponse,
};
use synod_replica::ReadConsistency as Wanted;
use synod_store::{
    AttachedKey, BoxFuture, Consistency, Error, KeyspaceStats, LeaseStatus, RecordSelector,
    RecordsRequest, RecordsResponse, Store, StoreCapabilities, Watch, WatchRequest,
};
use synod_task::TaskKind;
use tokio::sync::mpsc;

use crate::core_thread::mailbox::{CoreMessage, RequestPermit, Responder};
use crate::error::store_error;
use crate::leader::LeaderClient;
use crate::leader_rpc::LeaderRequest;
use crate::watch_forwarder;

/// Batches that wait for a watcher. Beyond these its place in the history waits.
const WATCH_BATCHES: usize = 4;

/// Moves batches to a watcher. It holds nothing that its end could lose.
const WATCH_TASK: TaskKind = TaskKind::transient("watch");

/// A handle to a member. Clones are the same store.
///
/// Cancel safety: as the port says. Watches need a tokio runtime to be started in.
#[derive(Clone, Debug)]
pub struct MemberStore {
    leader: LeaderClient,
    has_streams: bool,
    /// Client requests are rejected while the member is suspended. Its own must still work, to track its peers.
    is_for_clients: bool,
}

impl MemberStore {
    pub(crate) fn new(leader: LeaderClient) -> Self {
        Self { leader, has_streams: true, is_for_clients: false }
    }

    pub(crate) fn for_clients(leader: LeaderClient) -> Self {
        Self { is_for_clients: true, ..Self::new(leader) }
    }

    pub(crate) fn without_streams(leader: LeaderClient) -> Self {
        Self { has_streams: false, ..Self::new(leader) }
    }

    /// Cuts a snapshot and answers the last log entry in it, once it is durable.
    ///
    /// # Errors
    /// [`Error::Busy`] when the state changed so fast that it could not be held; [`Error::Stopped`].
    pub async fn snapshot(&self) -> Result<LogIndex, Error> {
        self.request(CoreMessage::Snapshot).await
    }

    async fn request<T>(
        &self,
        message: impl FnOnce(Responder<T>, RequestPermit) -> CoreMessage,
    ) -> Result<T, Error> {
        if self.is_for_clients && self.leader.divergence.is_suspended() {
            return Err(Error::Busy);
        }
        self.leader.mailbox.request(message).await.map_err(store_error)
    }

    /// Puts to use what all voters understand.
    pub(crate) async fn raise_features(&self, level: u32) -> Result<(), Error> {
        self.apply(Command::RaiseFeatures { level }).await.map(drop)
    }

    async fn read_page(
        &self,
        request: RecordsRequest,
        consistency: Wanted,
    ) -> Result<RecordsResponse, Error> {
        self.request(|responder, permit| {
            CoreMessage::ReadRecords(request, consistency, responder, permit)
        })
        .await
    }

    /// The first page with records. Whoever waits holds no place in the mailbox.
    async fn wait_for_page(&self, request: &RecordsRequest) -> Result<RecordsResponse, Error> {
        // Followed before it is read: no record comes unseen in between.
        let subscribe =
            |responder, permit| CoreMessage::WatchLastPosition(request.keyspace, responder, permit);
        let mut last_position = self.request(subscribe).await?;
        loop {
            // It was up to date when it found nothing, and its state never goes back.
            let page = self.read_page(request.clone(), Wanted::Serializable).await?;
            if !page.records.is_empty() {
                return Ok(page);
            }
            // When the member has ended the next read says why.
            let _ = last_position.changed().await;
        }
    }

    async fn apply(&self, command: Command) -> Result<ApplyEffects, Error> {
        self.apply_with_origin(RequestOrigin::default(), command).await
    }

    async fn apply_with_origin(
        &self,
        origin: RequestOrigin,
        command: Command,
    ) -> Result<ApplyEffects, Error> {
        self.request(|responder, permit| {
            CoreMessage::Command(origin, command, Instant::now(), responder, permit)
        })
        .await
    }
}

impl Store for MemberStore {
    fn capabilities(&self) -> StoreCapabilities {
        StoreCapabilities {
            dense_revisions: true,
            apply_suffix: true,
            streams: self.has_streams,
            own_compaction: true,
            bounded_reads: true,
            sessions: true,
            keyspaces: true,
            detaching_leases: true,
            max_ops: RequestLimits::default().ops_max,
        }
    }

    fn create_keyspace<'a>(
        &'a self,
        name: &'a str,
        quota_bytes: u64,
    ) -> BoxFuture<'a, Result<KeyspaceId, Error>> {
        Box::pin(async move {
            let command = Command::CreateKeyspace { name: name.to_owned(), quota_bytes };
            match self.apply(command).await?.outcome {
                CommandOutcome::Keyspace { id, .. } => Ok(id),
                _ => Err(unexpected_outcome("a keyspace's creation")),
            }
        })
    }

    fn txn(&self, txn: Txn) -> BoxFuture<'_, Result<TxnResponse, Error>> {
        Box::pin(async move {
            match self.apply(Command::Txn(txn)).await?.outcome {
                CommandOutcome::Txn(response) => Ok(response),
                _ => Err(unexpected_outcome("a transaction")),
            }
        })
    }

    fn range(
        &self,
        request: RangeRequest,
        consistency: Consistency,
    ) -> BoxFuture<'_, Result<RangeResponse, Error>> {
        let consistency = replica_consistency(consistency);
        Box::pin(self.request(move |responder, permit| {
            CoreMessage::Read(request, consistency, responder, permit)
        }))
    }

    fn watch(&self, request: WatchRequest) -> BoxFuture<'_, Result<Watch, Error>> {
        Box::pin(async move {
            let message =
                |responder, permit| CoreMessage::WatchOpen(request.clone(), responder, permit);
            let opened = self.request(message).await?;
            let start = opened.start;
            let (watcher, batches) = mpsc::channel(WATCH_BATCHES);
            let registration = self.leader.watchers.register(request, &watcher);
            self.leader
                .tasks
                .spawn(WATCH_TASK, watch_forwarder::run(opened, watcher, registration));
            Ok(Watch::new(batches, start))
        })
    }

    fn stats(&self, keyspace: KeyspaceId) -> BoxFuture<'_, Result<KeyspaceStats, Error>> {
        Box::pin(
            self.request(move |responder, permit| CoreMessage::Stats(keyspace, responder, permit)),
        )
    }

    fn compact(
        &self,
        keyspace: KeyspaceId,
        revision: Revision,
    ) -> BoxFuture<'_, Result<(), Error>> {
        Box::pin(async move {
            self.apply(Command::Compact { keyspace, revision }).await?;
            Ok(())
        })
    }

    fn lease_grant(
        &self,
        id: Option<LeaseId>,
        ttl: Duration,
    ) -> BoxFuture<'_, Result<LeaseStatus, Error>> {
        Box::pin(async move {
            let command = Command::LeaseGrant { id: id.unwrap_or_default(), ttl };
            match self.apply(command).await?.outcome {
                CommandOutcome::LeaseGranted(lease) => {
                    Ok(LeaseStatus { id: lease.id, ttl: lease.ttl, remaining: lease.ttl })
                }
                _ => Err(unexpected_outcome("a lease's grant")),
            }
        })
    }

    fn lease_keep_alive(&self, id: LeaseId) -> BoxFuture<'_, Result<LeaseStatus, Error>> {
        Box::pin(self.leader.call_lease(LeaderRequest::LeaseKeepAlive(id)))
    }

    fn lease_keys(&self, id: LeaseId) -> BoxFuture<'_, Result<Vec<AttachedKey>, Error>> {
        Box::pin(
            self.request(move |responder, permit| CoreMessage::LeaseKeys(id, responder, permit)),
        )
    }

    fn lease_revoke(&self, id: LeaseId) -> BoxFuture<'_, Result<(), Error>> {
        Box::pin(async move {
            self.apply(Command::LeaseRevoke { id }).await?;
            Ok(())
        })
    }

    fn lease_status(&self, id: LeaseId) -> BoxFuture<'_, Result<LeaseStatus, Error>> {
        Box::pin(self.leader.call_lease(LeaderRequest::LeaseStatus(id)))
    }

    fn leases(&self) -> BoxFuture<'_, Result<Vec<LeaseId>, Error>> {
        Box::pin(self.request(CoreMessage::LeaseList))
    }

    fn records(
        &self,
        request: RecordsRequest,
        consistency: Consistency,
    ) -> BoxFuture<'_, Result<RecordsResponse, Error>> {
        let consistency = replica_consistency(consistency);
        Box::pin(async move {
            let page = self.read_page(request.clone(), consistency).await?;
            // Positions may have been left out, and whoever waits for the next record is beyond them.
            let has_skipped =
                matches!(request.selector, RecordSelector::After(after) if page.next > after);
            if !page.records.is_empty() || has_skipped || request.wait.is_zero() {
                return Ok(page);
            }
            let found = tokio::time::timeout(request.wait, self.wait_for_page(&request)).await;
            found.unwrap_or(Ok(page))
        })
    }

    fn apply_once(
        &self,
        origin: RequestOrigin,
        command: Command,
    ) -> BoxFuture<'_, Result<CommandOutcome, Error>> {
        Box::pin(async move { Ok(self.apply_with_origin(origin, command).await?.outcome) })
    }
}

/// Each command has one kind of outcome. Another kind is a bug, which fails only that request.
fn unexpected_outcome(command: &str) -> Error {
    Error::Unknown { reason: format!("{command} had an outcome of another kind") }
}

fn replica_consistency(consistency: Consistency) -> Wanted {
    match consistency {
        // The newest state is as fresh as any bound asks.
        Consistency::Bounded(_) | Consistency::Linearizable => Wanted::Linearizable,
        Consistency::Serializable => Wanted::Serializable,
    }
}

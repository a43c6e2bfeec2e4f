//! Implements [`Store`] for an in-process member.

use std::time::{Duration, Instant};

use synod_base::{KeyspaceId, LeaseId, LogIndex, Revision};
use synod_keyspace::{
    ApplyEffects, Command, CommandOutcome, RangeRequest, RangeResponse, RequestLimits,
    RequestOrigin, Txn, TxnResponse,
};
use synod_replica::ReadConsistency;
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

/// The number of batches buffered per watcher. While the buffer is full, the watch's cursor does
/// not advance.
const WATCH_BATCHES: usize = 4;

/// Forwards batches to a watcher. Cancelling it loses no data.
const WATCH_TASK: TaskKind = TaskKind::transient("watch");

/// A cloneable handle to a member's store.
///
/// Cancel safety is as documented on [`Store`]. Starting a watch needs a tokio runtime.
#[derive(Clone, Debug)]
pub struct MemberStore {
    leader: LeaderClient,
    has_streams: bool,
    /// Whether requests are rejected while the divergence monitor has suspended the member.
    /// Internal requests must still work then, so that the member can track its peers.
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

    /// Takes a snapshot, and returns its last log index once it is durable.
    ///
    /// # Errors
    /// Fails with [`Error::Busy`] if the state changed too fast to be captured, or with
    /// [`Error::Stopped`].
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

    /// Raises the cluster's feature level. Every voter must support `level`.
    pub(crate) async fn raise_feature_level(&self, level: u32) -> Result<(), Error> {
        self.apply(Command::RaiseFeatures { level }).await.map(drop)
    }

    async fn read_page(
        &self,
        request: RecordsRequest,
        consistency: ReadConsistency,
    ) -> Result<RecordsResponse, Error> {
        self.request(|responder, permit| {
            CoreMessage::ReadRecords(request, consistency, responder, permit)
        })
        .await
    }

    /// Waits for a non-empty page, without holding a request permit.
    async fn wait_for_page(&self, request: &RecordsRequest) -> Result<RecordsResponse, Error> {
        // Subscribe before reading, so that no record is missed in between.
        let subscribe =
            |responder, permit| CoreMessage::WatchLastPosition(request.keyspace, responder, permit);
        let mut last_position = self.request(subscribe).await?;
        loop {
            // A local read suffices: the member was up to date at the first, empty read, and its
            // state only advances.
            let page = self.read_page(request.clone(), ReadConsistency::Serializable).await?;
            if !page.records.is_empty() {
                return Ok(page);
            }
            // If the member has stopped, the next read returns the reason.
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
                _ => Err(unexpected_outcome("creating a keyspace")),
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
            let handle = self.request(message).await?;
            let start = handle.start_revision;
            let (watcher, batches) = mpsc::channel(WATCH_BATCHES);
            let registration = self.leader.watch_registry.register(request, &watcher);
            self.leader
                .tasks
                .spawn(WATCH_TASK, watch_forwarder::run(handle, watcher, registration));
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
                _ => Err(unexpected_outcome("granting a lease")),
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
            // Positions may have been skipped. Return at once, so that the caller's cursor moves
            // past them.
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
    Error::Unknown { reason: format!("{command} returned an unexpected outcome type") }
}

fn replica_consistency(consistency: Consistency) -> ReadConsistency {
    match consistency {
        // A linearizable read satisfies any staleness bound.
        Consistency::Bounded(_) | Consistency::Linearizable => ReadConsistency::Linearizable,
        Consistency::Serializable => ReadConsistency::Serializable,
    }
}

//! The [`Store`] trait, and its request and response types.

use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use synod_keyspace::{
    AttachedKey, Command, CommandOutcome, Event, KeyRange, KeyspaceStats, RangeRequest,
    RangeResponse, RecordSelector, RequestOrigin, StoredRecord, Txn, TxnResponse,
};
use tokio::sync::mpsc;

use crate::{Error, KeyspaceId, LeaseId, Position, Revision};

/// A boxed future, so that `dyn Store` works.
pub type BoxFuture<'a, T> = Pin<Box<dyn Future<Output = T> + Send + 'a>>;

/// A replicated, transactional, watchable store.
///
/// Cancel safety: dropping a future of a write leaves its outcome unknown; dropping that of a read
/// or watch has no effect.
pub trait Store: Send + Sync + 'static {
    /// Returns the optional features of this implementation.
    fn capabilities(&self) -> StoreCapabilities;

    /// Creates the keyspace `name` unless it exists, and returns its id.
    fn create_keyspace<'a>(
        &'a self,
        name: &'a str,
        quota_bytes: u64,
    ) -> BoxFuture<'a, Result<KeyspaceId, Error>>;

    /// Applies `txn`. On success, its effect is durable on a quorum.
    fn txn(&self, txn: Txn) -> BoxFuture<'_, Result<TxnResponse, Error>>;

    fn range(
        &self,
        request: RangeRequest,
        consistency: Consistency,
    ) -> BoxFuture<'_, Result<RangeResponse, Error>>;

    /// Starts a watch. It is registered when this returns.
    fn watch(&self, request: WatchRequest) -> BoxFuture<'_, Result<Watch, Error>>;

    /// Returns a keyspace's usage statistics, which may be stale.
    fn stats(&self, keyspace: KeyspaceId) -> BoxFuture<'_, Result<KeyspaceStats, Error>>;

    /// Drops the history below `revision`.
    fn compact(&self, keyspace: KeyspaceId, revision: Revision)
    -> BoxFuture<'_, Result<(), Error>>;

    /// Creates a lease. If `id` is `None`, the store picks one.
    fn lease_grant(
        &self,
        id: Option<LeaseId>,
        ttl: Duration,
    ) -> BoxFuture<'_, Result<LeaseStatus, Error>>;

    /// Renews a lease to its full time to live.
    fn lease_keep_alive(&self, id: LeaseId) -> BoxFuture<'_, Result<LeaseStatus, Error>>;

    /// Returns the keys attached to a lease, ordered by keyspace and key.
    fn lease_keys(&self, id: LeaseId) -> BoxFuture<'_, Result<Vec<AttachedKey>, Error>>;

    fn lease_revoke(&self, id: LeaseId) -> BoxFuture<'_, Result<(), Error>>;

    fn lease_status(&self, id: LeaseId) -> BoxFuture<'_, Result<LeaseStatus, Error>>;

    /// Returns all lease ids, in order.
    fn leases(&self) -> BoxFuture<'_, Result<Vec<LeaseId>, Error>>;

    fn records(
        &self,
        _: RecordsRequest,
        _: Consistency,
    ) -> BoxFuture<'_, Result<RecordsResponse, Error>> {
        Box::pin(async { Err(Error::Unsupported { feature: "streams".into() }) })
    }

    /// Applies a command at most once per origin, which is a session and a sequence number.
    /// Duplicates get the original response. Used by fronts whose clients retry after a lost
    /// response.
    fn apply_once(
        &self,
        _: RequestOrigin,
        _: Command,
    ) -> BoxFuture<'_, Result<CommandOutcome, Error>> {
        Box::pin(async { Err(Error::Unsupported { feature: "client sessions".into() }) })
    }
}

/// The freshness that a read requires. The names are the same in every front.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Consistency {
    /// Served only if the last contact with a quorum is more recent than this.
    Bounded(Duration),
    /// Sees every write acknowledged before the read began.
    #[default]
    Linearizable,
    /// Always served from this member's state, which may be stale.
    Serializable,
}

/// The optional features of a [`Store`] implementation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct StoreCapabilities {
    /// Revisions advance by exactly one per changing transaction.
    pub dense_revisions: bool,
    /// Puts support key suffixes.
    pub apply_suffix: bool,
    /// Streams can be appended to.
    pub streams: bool,
    /// The store compacts its history automatically.
    pub own_compaction: bool,
    /// `Consistency::Bounded` is honoured.
    pub bounded_reads: bool,
    /// Clients may have sessions: see [`Store::apply_once`].
    pub sessions: bool,
    /// Keyspaces other than [`SYNOD`](crate::SYNOD) can be created, and report statistics.
    pub keyspaces: bool,
    /// An expiring lease can detach its keys instead of deleting them.
    pub detaching_leases: bool,
    /// Maximum number of operations per list of a transaction.
    pub max_ops: usize,
}

/// A lease and the time it has left.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LeaseStatus {
    pub id: LeaseId,
    /// The granted time to live.
    pub ttl: Duration,
    pub remaining: Duration,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RecordsRequest {
    pub keyspace: KeyspaceId,
    pub selector: RecordSelector,
    /// Approximate size limit of the response. At least one record is returned, if any exists.
    pub bytes_max: usize,
    /// Maximum time to wait for a record [`After`](RecordSelector::After) the position. If a gap
    /// follows the position, the response immediately gives the position to continue from.
    pub wait: Duration,
}

/// A page of records.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RecordsResponse {
    pub records: Vec<Arc<StoredRecord>>,
    /// The position to continue from, with [`After`](RecordSelector::After) or
    /// [`BackwardFrom`](RecordSelector::BackwardFrom). Zero if a backward read has reached the
    /// start. A [`Stream`](RecordSelector::Stream) read continues by revision instead. In that case
    /// this is the position read up to, or the keyspace's last position at the end of the stream.
    pub next: Position,
    /// The selected stream's revision, even if its records were dropped. Zero if no stream was
    /// selected.
    pub revision: Revision,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct WatchRequest {
    pub keyspace: KeyspaceId,
    pub range: KeyRange,
    /// The first revision to see; `None` for the one after the newest.
    pub from: Option<Revision>,
}

/// The events of one or more whole revisions, in order.
#[derive(Clone, Debug)]
pub struct WatchBatch {
    /// The events; a revision is never split over two batches.
    pub events: Vec<Arc<Event>>,
    /// Everything up to and including this revision was delivered.
    pub revision: Revision,
}

/// An open watch. Dropping it cancels the watch.
#[derive(Debug)]
pub struct Watch {
    batches: mpsc::Receiver<Result<WatchBatch, Error>>,
    start: Revision,
}

impl Watch {
    /// Creates a watch fed by `batches`, whose first possible event is at `start`.
    #[must_use]
    pub fn new(batches: mpsc::Receiver<Result<WatchBatch, Error>>, start: Revision) -> Self {
        Self { batches, start }
    }

    /// Returns the first revision that the watch can deliver.
    #[must_use]
    pub fn start(&self) -> Revision {
        self.start
    }

    /// Waits for the next batch. An error ends the watch. After the usual one,
    /// `Rejected(Compacted)`, read the range again and watch from there.
    ///
    /// Cancel safety: nothing is lost when the future is dropped.
    ///
    /// # Errors
    /// Fails if the watch's next events were compacted, or the store stopped.
    pub async fn next(&mut self) -> Result<WatchBatch, Error> {
        match self.batches.recv().await {
            Some(batch) => batch,
            None => Err(Error::Stopped { reason: "the watch's store is gone".into() }),
        }
    }
}

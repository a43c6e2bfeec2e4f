//! The trait, and the values that cross it.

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
    /// What this body can do beyond the promise.
    fn capabilities(&self) -> StoreCapabilities;

    /// Makes the keyspace `name` unless it exists, and returns its id.
    fn create_keyspace<'a>(
        &'a self,
        name: &'a str,
        quota_bytes: u64,
    ) -> BoxFuture<'a, Result<KeyspaceId, Error>>;

    /// Applies `txn`. When it answers, the effect is durable on a quorum.
    fn txn(&self, txn: Txn) -> BoxFuture<'_, Result<TxnResponse, Error>>;

    fn range(
        &self,
        request: RangeRequest,
        consistency: Consistency,
    ) -> BoxFuture<'_, Result<RangeResponse, Error>>;

    /// Starts a watch. It is registered when this returns.
    fn watch(&self, request: WatchRequest) -> BoxFuture<'_, Result<Watch, Error>>;

    /// How full a keyspace is, as far as the body that is asked knows.
    fn stats(&self, keyspace: KeyspaceId) -> BoxFuture<'_, Result<KeyspaceStats, Error>>;

    /// Drops the history below `revision`.
    fn compact(&self, keyspace: KeyspaceId, revision: Revision)
    -> BoxFuture<'_, Result<(), Error>>;

    /// Makes a lease; `id` is the caller's choice or `None`.
    fn lease_grant(
        &self,
        id: Option<LeaseId>,
        ttl: Duration,
    ) -> BoxFuture<'_, Result<LeaseStatus, Error>>;

    /// Renews a lease to its full time to live.
    fn lease_keep_alive(&self, id: LeaseId) -> BoxFuture<'_, Result<LeaseStatus, Error>>;

    /// The keys attached to a lease, by keyspace and key.
    fn lease_keys(&self, id: LeaseId) -> BoxFuture<'_, Result<Vec<AttachedKey>, Error>>;

    fn lease_revoke(&self, id: LeaseId) -> BoxFuture<'_, Result<(), Error>>;

    fn lease_status(&self, id: LeaseId) -> BoxFuture<'_, Result<LeaseStatus, Error>>;

    /// Every lease, by id.
    fn leases(&self) -> BoxFuture<'_, Result<Vec<LeaseId>, Error>>;

    fn records(
        &self,
        _: RecordsRequest,
        _: Consistency,
    ) -> BoxFuture<'_, Result<RecordsResponse, Error>> {
        Box::pin(async { Err(Error::Unsupported { feature: "streams".into() }) })
    }

    /// Does what `command` says for the client session that `origin` names: once, however often it
    /// is asked with the same origin, and answered each time as it was. For fronts whose clients
    /// ask again when an answer is lost.
    fn apply_once(
        &self,
        _: RequestOrigin,
        _: Command,
    ) -> BoxFuture<'_, Result<CommandOutcome, Error>> {
        Box::pin(async { Err(Error::Unsupported { feature: "client sessions".into() }) })
    }
}

/// How fresh a read must be. The names are the same in every front.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Consistency {
    /// Answered only when the last quorum contact is younger than this.
    Bounded(Duration),
    /// Sees every write acknowledged before the read began.
    #[default]
    Linearizable,
    /// Always answered, from this member's state.
    Serializable,
}

/// What a body can do beyond the port's promise.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct StoreCapabilities {
    /// Revisions advance by exactly one per changing transaction.
    pub dense_revisions: bool,
    /// Puts may take a suffix made at apply.
    pub apply_suffix: bool,
    /// Streams can be appended to.
    pub streams: bool,
    /// The body compacts its history by its own budget.
    pub own_compaction: bool,
    /// `Consistency::Bounded` is honoured.
    pub bounded_reads: bool,
    /// Clients may have sessions: see [`Store::apply_once`].
    pub sessions: bool,
    /// Keyspaces beside [`SYNOD`](crate::SYNOD) can be made, and tell how full they are.
    pub keyspaces: bool,
    /// The end of a lease can leave its keys.
    pub detaching_leases: bool,
    /// The most operations per list of a transaction.
    pub max_ops: usize,
}

/// A lease and the time it has left.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LeaseStatus {
    pub id: LeaseId,
    /// Its full time to live, as granted.
    pub ttl: Duration,
    /// What is left of it.
    pub remaining: Duration,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RecordsRequest {
    pub keyspace: KeyspaceId,
    pub selector: RecordSelector,
    /// About how many bytes of them; there is at least one record, if there is any.
    pub bytes_max: usize,
    /// How long to wait for one that comes [`After`](RecordSelector::After) the position, when there is none yet. Where positions
    /// were left out behind it, the answer says at once where to go on.
    pub wait: Duration,
}

/// Some of the records asked for.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RecordsResponse {
    pub records: Vec<Arc<StoredRecord>>,
    /// Where to go on in the same way: [`After`](RecordSelector::After) it, or [`Back`](RecordSelector::BackwardFrom) from it. Zero when there is
    /// nothing further back. A [`Stream`](RecordSelector::Stream) goes on after the revision of its last record, and this is the
    /// position up to which it is known: to its end, that is the keyspace's last.
    pub next: Position,
    /// The revision of the stream that was named, also when its records are kept no longer; zero when none was.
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

/// A running watch; dropping it ends it.
#[derive(Debug)]
pub struct Watch {
    batches: mpsc::Receiver<Result<WatchBatch, Error>>,
    start: Revision,
}

impl Watch {
    /// A watch fed by `batches`, whose first possible event is at `start`.
    #[must_use]
    pub fn new(batches: mpsc::Receiver<Result<WatchBatch, Error>>, start: Revision) -> Self {
        Self { batches, start }
    }

    /// The first revision that the watch can deliver.
    #[must_use]
    pub fn start(&self) -> Revision {
        self.start
    }

    /// The next batch. After an error the watch has ended; the usual one is
    /// `Refused(Compacted)`: read the range again and watch from there.
    ///
    /// Cancel safety: nothing is lost when the future is dropped.
    ///
    /// # Errors
    /// When the watch was overtaken by compaction or the store stopped.
    pub async fn next(&mut self) -> Result<WatchBatch, Error> {
        match self.batches.recv().await {
            Some(batch) => batch,
            None => Err(Error::Stopped { reason: "the watch's store is gone".into() }),
        }
    }
}

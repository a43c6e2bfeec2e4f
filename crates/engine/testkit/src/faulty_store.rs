//! A store wrapper that injects failures and delays.

mod requests;

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use synod_store::{BoxFuture, Error, Op, Position, Store, Txn, WatchBatch};
use tokio::sync::{mpsc, oneshot, watch};

use crate::{MemoryStore, WriteGate};

/// Forwards requests to another store, with the faults that a test has set. Initially there are none.
///
/// Faults affect reads (`range`, `watch`, `records`) and writes (`txn`, `apply_once`,
/// `lease_revoke`). All other requests always pass, so leases survive an outage.
pub struct FaultyStore {
    inner: Arc<dyn Store>,
    faults: Mutex<StoreFaults>,
    /// Marked as changed to end all open watches.
    disconnect: watch::Sender<()>,
    records_blocked_before: watch::Sender<Position>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Availability {
    #[default]
    Available,
    /// Writes are applied, but return [`Error::Unknown`].
    ResponsesLost,
    /// Reads, writes and open watches fail with [`Error::Unreachable`].
    Unreachable,
}

/// Whether a write is held before or after the inner store applies it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WritePhase {
    After,
    Before,
}

/// A paused transaction. It returns an error to its caller if this handle is dropped.
#[derive(Debug)]
pub struct HeldTxn(oneshot::Sender<()>);

/// A watch that delivers no events.
#[derive(Debug)]
pub struct StalledWatch(mpsc::Sender<Result<WatchBatch, Error>>);

/// Returns the error that an unreachable [`FaultyStore`] reports.
#[must_use]
pub fn unreachable_error() -> Error {
    Error::Unreachable { reason: "injected fault".into() }
}

impl FaultyStore {
    #[must_use]
    pub fn new(inner: Arc<dyn Store>) -> Arc<Self> {
        let (faults, disconnect, records_blocked_before) = Default::default();
        Arc::new(Self { inner, faults, disconnect, records_blocked_before })
    }

    /// Wraps a new [`MemoryStore`].
    #[must_use]
    pub fn in_memory() -> Arc<Self> {
        Self::new(Arc::new(MemoryStore::new()))
    }

    /// Wraps `inner` so that every write waits at `gate`.
    #[must_use]
    pub fn gated(inner: Arc<dyn Store>, phase: WritePhase, gate: &WriteGate) -> Arc<Self> {
        let store = Self::new(inner);
        store.faults().gate = Some((phase, gate.clone()));
        store
    }

    pub fn set_availability(&self, availability: Availability) {
        self.faults().availability = availability;
        if availability == Availability::Unreachable {
            self.disconnect.send_replace(());
        }
    }

    /// Ends all open watches except a stalled one, and fails the next `count` reads with `error`.
    pub fn fail_reads(&self, error: &Error, count: usize) {
        self.faults().read_errors.extend(vec![error.clone(); count]);
        self.disconnect.send_replace(());
    }

    /// Makes reads yield before and after they run, so that callers can be cancelled there.
    pub fn yield_in_reads(&self) {
        self.faults().reads_yield = true;
    }

    /// Makes the next watch deliver nothing until the returned handle ends it.
    #[must_use]
    pub fn stall_next_watch(&self) -> StalledWatch {
        let (sender, batches) = mpsc::channel(1);
        self.faults().next_watch = Some(batches);
        StalledWatch(sender)
    }

    /// Pauses the first transaction that `matches`. The receiver resolves when that happens.
    ///
    /// Replaces an earlier `hold_txn` or `before_put` that has not matched yet.
    pub fn hold_txn(
        &self,
        phase: WritePhase,
        matches: impl FnMut(&Txn) -> bool + Send + 'static,
    ) -> oneshot::Receiver<HeldTxn> {
        let (notify, held) = oneshot::channel();
        let action = Box::pin(async move {
            let (resume, resumed) = oneshot::channel();
            notify.send(HeldTxn(resume)).is_ok() && resumed.await.is_ok()
        });
        self.faults().hook = Some(TxnHook { phase, matches: Box::new(matches), action });
        held
    }

    /// Runs `action` just before the first transaction that puts a key with `prefix`.
    ///
    /// Replaces an earlier `hold_txn` or `before_put` that has not matched yet.
    pub fn before_put(
        &self,
        prefix: &'static str,
        action: impl Future<Output = ()> + Send + 'static,
    ) {
        let is_match =
            move |op: &Op| matches!(op, Op::Put(put) if put.key.starts_with(prefix.as_bytes()));
        let matches = Box::new(move |txn: &Txn| txn.then.iter().any(is_match));
        let action = Box::pin(async move {
            action.await;
            true
        });
        self.faults().hook = Some(TxnHook { phase: WritePhase::Before, matches, action });
    }

    /// Declares `max_ops` in the capabilities. A transaction that exceeds it panics.
    pub fn limit_ops(&self, max_ops: usize) {
        self.faults().max_ops = Some(max_ops);
    }

    /// Rejects transactions that append more than `bytes` with [`Error::TooLarge`].
    pub fn limit_appended_bytes(&self, bytes: usize) {
        self.faults().appended_bytes_max = Some(bytes);
    }

    /// Makes forward reads skip the records up to and including `position`, as after retention.
    pub fn hide_records_through(&self, position: Position) {
        self.faults().records_hidden_through = position;
    }

    /// Makes forward reads that start before `position` wait until a later call lowers it.
    pub fn block_records_before(&self, position: Position) {
        self.records_blocked_before.send_replace(position);
    }

    fn faults(&self) -> MutexGuard<'_, StoreFaults> {
        self.faults.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl HeldTxn {
    /// # Panics
    /// If the caller has cancelled the transaction.
    pub fn resume(self) {
        self.0.send(()).expect("the transaction still waits");
    }
}

impl StalledWatch {
    /// Ends the watch with `error`.
    ///
    /// # Panics
    /// If the watch was dropped.
    pub fn fail(self, error: Error) {
        self.0.try_send(Err(error)).expect("the watch is still open");
    }
}

#[derive(Default)]
struct StoreFaults {
    appended_bytes_max: Option<usize>,
    availability: Availability,
    gate: Option<(WritePhase, WriteGate)>,
    hook: Option<TxnHook>,
    max_ops: Option<usize>,
    next_watch: Option<mpsc::Receiver<Result<WatchBatch, Error>>>,
    read_errors: Vec<Error>,
    reads_yield: bool,
    records_hidden_through: Position,
}

/// An action that runs once, in the first transaction that matches.
struct TxnHook {
    phase: WritePhase,
    matches: Box<dyn FnMut(&Txn) -> bool + Send>,
    /// Returns whether the transaction continues.
    action: BoxFuture<'static, bool>,
}

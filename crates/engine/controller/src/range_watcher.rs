//! Lists ranges of keys and then watches them.
//!
//! The watch is opened lazily, at the revision after the listing. If it ends for any reason
//! (compaction, an outage or a restore), the ranges are listed again, because changes may have been
//! missed.

use std::future::Future;
use std::pin::pin;
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use synod_store::{
    BoxFuture, Error, EventKind, KeyRange, KeyValue, KeyspaceId, Revision, Store, Watch,
    WatchBatch, WatchRequest,
};
use tokio::time::{Instant, sleep};

use crate::StoreBackoff;
use crate::list::{RangeListing, is_compacted, list};

/// Reports the contents of key ranges and their changes. Reads nothing until it is polled.
pub struct RangeWatcher {
    source: WatchSource,
    state: WatcherState,
    backoff: StoreBackoff,
}

#[derive(Clone, Debug)]
pub enum RangeUpdate {
    /// The complete contents, which replace all earlier state.
    Snapshot(RangeListing),
    /// The changes since the previous update: whole revisions, in order, each exactly once.
    Delta(WatchBatch),
}

#[derive(Clone)]
struct WatchSource {
    store: Arc<dyn Store>,
    keyspace: KeyspaceId,
    ranges: Arc<[KeyRange]>,
}

enum WatcherState {
    /// A list or watch request in flight, stored here for cancel safety. The mutex is never locked;
    /// it only makes the watcher `Sync`.
    Starting(Mutex<BoxFuture<'static, Result<StartOutcome, Error>>>),
    Watching(Watch),
}

enum StartOutcome {
    Listed(RangeListing),
    Watching(Watch),
}

impl RangeWatcher {
    /// Creates a watcher whose first update is a snapshot.
    #[must_use]
    pub fn new(
        store: Arc<dyn Store>,
        keyspace: KeyspaceId,
        ranges: impl IntoIterator<Item = KeyRange>,
    ) -> Self {
        let source = WatchSource { store, keyspace, ranges: ranges.into_iter().collect() };
        let state = WatcherState::start(source.clone().list(Duration::ZERO));
        Self { source, state, backoff: StoreBackoff::default() }
    }

    /// Creates a watcher whose first update holds the changes after `revision`, or a snapshot if
    /// that history is gone.
    #[must_use]
    pub fn since(
        store: Arc<dyn Store>,
        keyspace: KeyspaceId,
        range: KeyRange,
        revision: Revision,
    ) -> Self {
        let mut watcher = Self::new(store, keyspace, [range]);
        watcher.state = WatcherState::start(watcher.source.clone().watch(revision));
        watcher
    }

    /// Waits for the next update, retrying store failures with backoff. Never returns once the
    /// store has stopped, because the process is about to exit.
    ///
    /// Cancel safety: no update is lost if the future is dropped.
    pub async fn next(&mut self) -> RangeUpdate {
        loop {
            match self.try_next().await {
                Ok(update) => return update,
                Err(Error::Stopped { .. }) => std::future::pending().await,
                Err(_) => {}
            }
        }
    }

    /// Like [`next`](Self::next), but returns errors. The next call retries with backoff.
    ///
    /// Cancel safety: no update is lost if the future is dropped.
    ///
    /// # Errors
    /// Fails if the store fails or has stopped. A compacted or disconnected watch is not an error.
    pub async fn try_next(&mut self) -> Result<RangeUpdate, Error> {
        loop {
            match &mut self.state {
                WatcherState::Starting(start) => {
                    let start = start.get_mut().expect("the mutex is never locked").await;
                    match start.inspect_err(|error| self.on_failure(error))? {
                        StartOutcome::Listed(listing) => {
                            let watch = self.source.clone().watch(listing.revision);
                            self.state = WatcherState::start(watch);
                            return Ok(RangeUpdate::Snapshot(listing));
                        }
                        StartOutcome::Watching(watch) => self.state = WatcherState::Watching(watch),
                    }
                }
                WatcherState::Watching(watch) => match watch.next().await {
                    Ok(batch) => return Ok(RangeUpdate::Delta(self.coalesce(batch))),
                    Err(error) => self.on_failure(&error),
                },
            }
        }
    }

    /// Makes the next update a snapshot. Call this after failing to process an update.
    pub fn resync(&mut self, error: &Error) {
        self.on_failure(error);
    }

    fn on_failure(&mut self, error: &Error) {
        let delay = self.backoff.on_failure(Instant::now());
        // Log only the first failure of a series. A stopped store is reported elsewhere.
        if delay.is_zero() && !is_compacted(error) && !matches!(error, Error::Stopped { .. }) {
            tracing::warn!(%error, "store watch failed; resynchronizing");
        }
        self.state = WatcherState::start(self.source.clone().list(delay));
    }

    /// Appends the batches that are already available, so that a burst becomes one update.
    fn coalesce(&mut self, mut batch: WatchBatch) -> WatchBatch {
        while let WatcherState::Watching(watch) = &mut self.state {
            match poll_now(watch.next()) {
                None => break,
                Some(Ok(next)) => {
                    batch.events.extend(next.events);
                    batch.revision = next.revision;
                }
                Some(Err(error)) => self.on_failure(&error),
            }
        }
        if let [_, _, ..] = &*self.source.ranges {
            let is_watched =
                |key: &[u8]| self.source.ranges.iter().any(|range| range.contains(key));
            batch.events.retain(|event| is_watched(&event.kv.key));
        }
        batch
    }
}

impl RangeUpdate {
    /// Returns whether this update replaces all earlier state.
    #[must_use]
    pub fn is_snapshot(&self) -> bool {
        matches!(self, Self::Snapshot(_))
    }

    /// Returns whether only the revision advanced. A watcher of several ranges reports such an
    /// update when a key outside its ranges changes.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        matches!(self, Self::Delta(batch) if batch.events.is_empty())
    }

    /// Returns the revision that this update brings the state to.
    #[must_use]
    pub fn revision(&self) -> Revision {
        match self {
            Self::Snapshot(listing) => listing.revision,
            Self::Delta(batch) => batch.revision,
        }
    }

    /// Returns the changes to apply to a local copy, in order. For a snapshot, clear the copy
    /// first.
    pub fn changes(&self) -> impl Iterator<Item = (EventKind, &Arc<KeyValue>)> {
        let (listed, events) = match self {
            Self::Snapshot(listing) => (&*listing.kvs, &[][..]),
            Self::Delta(batch) => (&[][..], &*batch.events),
        };
        let listed = listed.iter().map(|kv| (EventKind::Put, kv));
        listed.chain(events.iter().map(|event| (event.kind(), &event.kv)))
    }
}

impl WatcherState {
    fn start(start: impl Future<Output = Result<StartOutcome, Error>> + Send + 'static) -> Self {
        Self::Starting(Mutex::new(Box::pin(start)))
    }
}

impl WatchSource {
    async fn list(self, delay: Duration) -> Result<StartOutcome, Error> {
        if !delay.is_zero() {
            sleep(delay).await;
        }
        list(&*self.store, self.keyspace, &self.ranges).await.map(StartOutcome::Listed)
    }

    /// Opens a watch after `revision`, or lists if that history was compacted.
    async fn watch(self, revision: Revision) -> Result<StartOutcome, Error> {
        let range = match &*self.ranges {
            [range] => range.clone(),
            // One watch is cheaper than several, and keeps changes ordered across ranges.
            _ => KeyRange::all(),
        };
        let request = WatchRequest { keyspace: self.keyspace, range, from: Some(revision.next()) };
        match self.store.watch(request).await {
            Err(error) if is_compacted(&error) => self.list(Duration::ZERO).await,
            watch => watch.map(StartOutcome::Watching),
        }
    }
}

/// Polls a future once and returns its output if it is ready.
fn poll_now<T>(future: impl Future<Output = T>) -> Option<T> {
    match pin!(future).poll(&mut Context::from_waker(Waker::noop())) {
        Poll::Ready(output) => Some(output),
        Poll::Pending => None,
    }
}

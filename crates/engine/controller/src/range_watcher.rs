//! Everything in some ranges of keys, and then each change.
//!
//! It begins as a list and goes on with a watch from the revision after it, which is opened when more
//! is asked for. Whatever ends the watch (compaction that overtook it, a store that was away, one that
//! was restored), the list is read again: only that says what is so now.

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

/// Follows some ranges of keys. Reads nothing until it is asked.
pub struct RangeWatcher {
    source: WatchSource,
    state: WatcherState,
    backoff: StoreBackoff,
}

/// What a step brought.
#[derive(Clone, Debug)]
pub enum RangeUpdate {
    /// Everything there is. What was known before is void.
    Snapshot(RangeListing),
    /// What has changed since the news before, in order: whole revisions, each once.
    Delta(WatchBatch),
}

#[derive(Clone)]
struct WatchSource {
    store: Arc<dyn Store>,
    keyspace: KeyspaceId,
    ranges: Arc<[KeyRange]>,
}

enum WatcherState {
    /// It goes on where it was when a future of ours is dropped. The mutex is never locked: it makes
    /// the follower `Sync`.
    Starting(Mutex<BoxFuture<'static, Result<StartOutcome, Error>>>),
    Watching(Watch),
}

enum StartOutcome {
    Listed(RangeListing),
    Watching(Watch),
}

impl RangeWatcher {
    /// Follows `ranges`: the first news is everything.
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

    /// Follows `range` for somebody who knows how it stood at `revision`: the first news is what
    /// changed since, or everything if that can't be told any more.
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

    /// Waits for news. A store that fails is asked again, after pauses that grow; one that has
    /// stopped is waited for for ever, since the process is about to end.
    ///
    /// Cancel safety: nothing is lost when the future is dropped.
    pub async fn next(&mut self) -> RangeUpdate {
        loop {
            match self.try_next().await {
                Ok(update) => return update,
                Err(Error::Stopped { .. }) => std::future::pending().await,
                Err(_) => {}
            }
        }
    }

    /// Waits for news, or for a failure to read everything. The next call tries again, after the
    /// same pauses.
    ///
    /// Cancel safety: nothing is lost when the future is dropped.
    ///
    /// # Errors
    /// When the store fails or has stopped. That a watch was overtaken, or cut off, is no error.
    pub async fn try_next(&mut self) -> Result<RangeUpdate, Error> {
        loop {
            match &mut self.state {
                WatcherState::Starting(start) => {
                    let start = start.get_mut().expect("nobody locks it").await;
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

    /// Has the next news be everything, for somebody who could not do what the last ones ask for.
    pub fn resync(&mut self, error: &Error) {
        self.on_failure(error);
    }

    fn on_failure(&mut self, error: &Error) {
        let delay = self.backoff.on_failure(Instant::now());
        // The first of a row says it all. Everybody hears of a store that has stopped.
        if delay.is_zero() && !is_compacted(error) && !matches!(error, Error::Stopped { .. }) {
            tracing::warn!(%error, "lost sight of the store; it is read anew");
        }
        self.state = WatcherState::start(self.source.clone().list(delay));
    }

    /// Adds what else has arrived, so that a burst is one piece of news.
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
    /// Whether what was known before is void.
    #[must_use]
    pub fn is_snapshot(&self) -> bool {
        matches!(self, Self::Snapshot(_))
    }

    /// The revision that is known now.
    #[must_use]
    pub fn revision(&self) -> Revision {
        match self {
            Self::Snapshot(listing) => listing.revision,
            Self::Delta(batch) => batch.revision,
        }
    }

    /// What to do to a copy, in order; to an empty one when this is all.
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

    /// Watches what comes after `revision`, or lists when the history since is gone.
    async fn watch(self, revision: Revision) -> Result<StartOutcome, Error> {
        let range = match &*self.ranges {
            [range] => range.clone(),
            // One watch costs less than several, and tells of them in their order.
            _ => KeyRange::all(),
        };
        let request = WatchRequest { keyspace: self.keyspace, range, from: Some(revision.next()) };
        match self.store.watch(request).await {
            Err(error) if is_compacted(&error) => self.list(Duration::ZERO).await,
            watch => watch.map(StartOutcome::Watching),
        }
    }
}

/// The output of a future that has one already.
fn poll_now<T>(future: impl Future<Output = T>) -> Option<T> {
    match pin!(future).poll(&mut Context::from_waker(Waker::noop())) {
        Poll::Ready(output) => Some(output),
        Poll::Pending => None,
    }
}

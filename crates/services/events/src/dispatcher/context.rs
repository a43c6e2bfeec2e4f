//! What all subscriptions of an app share: the store, the way to services, and what was asked of both.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use futures_util::stream::FuturesUnordered;
use synod_controller::StoreBackoff;
use synod_delivery::DeliveryAttempt;
use synod_keyspace::Error as Refused;
use synod_spec::{App, Retention, Subscription};
use synod_store::{
    BoxFuture, Consistency, Error, KeyspaceId, Position, RecordSelector, RecordsRequest,
    RecordsResponse, Revision, Store,
};

use super::checkpoint_writer::SaveResult;
use super::pulls::{PullRequest, PulledEvent};
use crate::event_cache::{EventCache, fetch_copies, fetch_event};
use crate::start_position::{FIRST_POSITION, init_checkpoints, oldest_retained};
use crate::transport::{PushRequest, PushResult, PushTransport};

/// How much is read at once.
const PAGE_BYTES: usize = 256 << 10;
/// The most bytes of events in the response to a pull, unless it has only one event.
const PULL_BYTES_MAX: usize = 4 << 20;
/// How long the store is asked to wait for news.
const LONG_POLL_TIMEOUT: Duration = Duration::from_secs(60);
/// How long a store is left alone that failed.
const RETRY_DELAY_MS: u64 = 500;

/// Milliseconds since the Unix epoch.
pub type UnixClock = Arc<dyn Fn() -> u64 + Send + Sync>;

/// What all subscriptions of an app share.
pub(crate) struct DispatchContext {
    pub(crate) app: Arc<str>,
    pub(crate) keyspace: KeyspaceId,
    pub(crate) store: Arc<dyn Store>,
    pub(crate) transport: PushTransport,
    pub(crate) now_ms: UnixClock,
    /// Which events of the app are kept.
    pub(super) retention: Retention,
    pub(super) cache: EventCache,
    /// All that is waited for.
    pub(super) pending: FuturesUnordered<BoxFuture<'static, IoCompletion>>,
    pending_reads: BTreeSet<PageRequest>,
    /// The store failed, and is left alone until then.
    retry_at_ms: u64,
}

/// Records that are read at once.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct PageRequest {
    pub(super) after: Position,
    /// Whether there may be none yet.
    pub(super) long_poll: bool,
}

pub(crate) enum IoCompletion {
    Pushed {
        name: Arc<str>,
        sent: DeliveryAttempt,
        reply: PushResult,
    },
    CheckpointsInitialized,
    PullServed {
        name: Arc<str>,
        removed: Vec<Position>,
        /// The attempts that did not fit into the response.
        excess: Vec<DeliveryAttempt>,
    },
    /// Some of a page may have been removed before.
    Read {
        page: PageRequest,
        result: Result<RecordsResponse, Error>,
        has_gap: bool,
    },
    Saved {
        name: Arc<str>,
        saved: SaveResult,
    },
}

impl DispatchContext {
    pub(crate) fn new(
        app: &str,
        keyspace: KeyspaceId,
        store: Arc<dyn Store>,
        transport: PushTransport,
        now_ms: UnixClock,
    ) -> Self {
        let (retention, cache, pending, pending_reads, retry_at_ms) = Default::default();
        let app = app.into();
        Self {
            app,
            keyspace,
            store,
            transport,
            now_ms,
            retention,
            cache,
            pending,
            pending_reads,
            retry_at_ms,
        }
    }

    /// Takes note of the app's manifest, and sees to it that each of its subscriptions has a checkpoint.
    pub(super) fn apply_manifest(&mut self, app: &Arc<App>) {
        self.retention = app.retention;
        if app.subscriptions.is_empty() {
            return;
        }
        let (store, keyspace, app) = (Arc::clone(&self.store), self.keyspace, Arc::clone(app));
        self.pending.push(Box::pin(async move {
            let mut backoff = StoreBackoff::default();
            while let Err(error) = init_checkpoints(&*store, keyspace, &app).await {
                tracing::warn!(app = app.name, %error, "subscriptions can't begin yet");
                backoff.wait().await;
            }
            IoCompletion::CheckpointsInitialized
        }));
    }

    /// Reads a page, unless it is being read. Says when to ask again while the store is left alone.
    pub(super) fn read(&mut self, now_ms: u64, page: PageRequest) -> Result<(), u64> {
        if now_ms < self.retry_at_ms {
            return Err(self.retry_at_ms);
        }
        if !self.pending_reads.insert(page) {
            return Ok(());
        }
        let wait = if page.long_poll { LONG_POLL_TIMEOUT } else { Duration::ZERO };
        let (pick, bytes_max) = (RecordSelector::After(page.after), PAGE_BYTES);
        let request = RecordsRequest { keyspace: self.keyspace, selector: pick, bytes_max, wait };
        let (store, app) = (Arc::clone(&self.store), Arc::clone(&self.app));
        let keyspace = self.keyspace;
        self.pending.push(Box::pin(async move {
            let result = store.records(request, Consistency::Linearizable).await;
            let oldest = match &result {
                Err(Error::Rejected(Refused::RecordsDropped { oldest })) => Ok(Some(*oldest)),
                // Whoever asks from the beginning on is not refused.
                Ok(result) if page.after == Position::ZERO && starts_after_first(result) => {
                    oldest_retained(&*store, keyspace).await
                }
                _ => Ok(None),
            };
            let (result, has_gap) = match oldest {
                Ok(None) => (result, false),
                Ok(Some(oldest)) => {
                    (read_removed_range(&*store, keyspace, &app, page, oldest).await, true)
                }
                Err(error) => (Err(error), false),
            };
            IoCompletion::Read { page, result, has_gap }
        }));
        Ok(())
    }

    pub(super) fn on_read(
        &mut self,
        now_ms: u64,
        page: PageRequest,
        result: &Result<RecordsResponse, Error>,
    ) {
        self.pending_reads.remove(&page);
        if let Err(error) = result {
            tracing::warn!(app = &*self.app, %error, "events can't be read; trying again");
            self.retry_at_ms = now_ms + RETRY_DELAY_MS;
        }
    }

    /// Brings an event to its service.
    pub(super) fn push(
        &self,
        subscription: &Arc<Subscription>,
        name: &Arc<str>,
        sent: DeliveryAttempt,
    ) {
        let cached = self.cache.get(sent.position);
        let (store, keyspace) = (Arc::clone(&self.store), self.keyspace);
        let (transport, app) = (Arc::clone(&self.transport), Arc::clone(&self.app));
        let (subscription, name) = (Arc::clone(subscription), Arc::clone(name));
        self.pending.push(Box::pin(async move {
            let cached = match cached {
                None => fetch_event(&*store, keyspace, sent.position).await,
                cached => Ok(cached),
            };
            let reply = match cached {
                Ok(Some(cached)) => {
                    let (attempt, event) = (sent.attempt, Arc::clone(&cached.event));
                    transport(PushRequest { app, subscription, attempt, event }).await
                }
                Ok(None) => PushResult::EventRemoved,
                Err(error) => PushResult::Unavailable { reason: error.to_string() },
            };
            IoCompletion::Pushed { name, sent, reply }
        }));
    }

    /// Gives events to somebody who pulls them.
    pub(super) fn respond_to_pull(
        &self,
        name: &Arc<str>,
        pull: PullRequest,
        sent: Vec<DeliveryAttempt>,
    ) {
        let cached_events = sent.iter().map(|sent| (*sent, self.cache.get(sent.position)));
        let cached_events: Vec<_> = cached_events.collect();
        let (store, keyspace, name) = (Arc::clone(&self.store), self.keyspace, Arc::clone(name));
        self.pending.push(Box::pin(async move {
            let (mut pulled, mut removed) = (Vec::new(), Vec::new());
            let (mut bytes, mut excess) = (0, Vec::new());
            for (index, (DeliveryAttempt { position, attempt }, cached)) in
                cached_events.into_iter().enumerate()
            {
                let cached = match cached {
                    None => fetch_event(&*store, keyspace, position).await,
                    cached => Ok(cached),
                };
                match cached {
                    Ok(Some(cached)) => {
                        bytes += cached.record.record.body.len();
                        if bytes > PULL_BYTES_MAX && !pulled.is_empty() {
                            excess = sent[index..].to_vec();
                            break;
                        }
                        let event = Arc::clone(&cached.event);
                        pulled.push(PulledEvent { event, attempt });
                    }
                    Ok(None) => removed.push(position),
                    // It is offered again when its lease is over.
                    Err(error) => tracing::warn!(%position, %error, "an event can't be read"),
                }
            }
            // Also who has left had them: their leases end.
            let _ = pull.reply.send(pulled);
            IoCompletion::PullServed { name, removed, excess }
        }));
    }
}

/// Whether there is no first event. It may be that positions were left out.
fn starts_after_first(page: &RecordsResponse) -> bool {
    page.records.first().is_some_and(|first| first.position > FIRST_POSITION)
}

/// What there is of a page whose events are kept no longer before `oldest`.
async fn read_removed_range(
    store: &dyn Store,
    keyspace: KeyspaceId,
    app: &str,
    page: PageRequest,
    oldest: Position,
) -> Result<RecordsResponse, Error> {
    let after = page.after;
    if !page.long_poll {
        return fetch_copies(store, keyspace, after.next(), oldest).await;
    }
    tracing::warn!(
        app, %after, %oldest,
        "events are kept no longer that a subscription has yet to deliver"
    );
    let (records, next) = (Vec::new(), Position::new(oldest.get() - 1));
    Ok(RecordsResponse { records, next, revision: Revision::ZERO })
}

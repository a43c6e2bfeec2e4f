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

use super::pulls::{Pull, Pulled};
use super::saving::Saved;
use crate::beginning::{FIRST, begin, oldest_left};
use crate::letters::{Letters, fetch, fetch_copies};
use crate::post::{Parcel, Post, Reply};

/// How much is read at once.
const PAGE_BYTES: usize = 256 << 10;
/// The most bytes of events in the response to a pull, unless it has only one event.
const PULL_BYTES_MAX: usize = 4 << 20;
/// How long the store is asked to wait for news.
const WAIT: Duration = Duration::from_secs(60);
/// How long a store is left alone that failed.
const REST_MS: u64 = 500;

/// Milliseconds since the Unix epoch.
pub type Clock = Arc<dyn Fn() -> u64 + Send + Sync>;

/// What all subscriptions of an app share.
pub(crate) struct Desk {
    pub(crate) app: Arc<str>,
    pub(crate) keyspace: KeyspaceId,
    pub(crate) store: Arc<dyn Store>,
    pub(crate) post: Post,
    pub(crate) now_ms: Clock,
    /// Which events of the app are kept.
    pub(super) retention: Retention,
    pub(super) letters: Letters,
    /// All that is waited for.
    pub(super) work: FuturesUnordered<BoxFuture<'static, Done>>,
    reading: BTreeSet<Page>,
    /// The store failed, and is left alone until then.
    rests_until_ms: u64,
}

/// Records that are read at once.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Page {
    pub(super) after: Position,
    /// Whether there may be none yet.
    pub(super) waits: bool,
}

pub(crate) enum Done {
    Answered {
        name: Arc<str>,
        sent: DeliveryAttempt,
        reply: Reply,
    },
    Begun,
    HandedOut {
        name: Arc<str>,
        gone: Vec<Position>,
        /// The attempts that did not fit into the response.
        excess: Vec<DeliveryAttempt>,
    },
    /// Some of a page may have been removed before.
    Read {
        page: Page,
        found: Result<RecordsResponse, Error>,
        has_gap: bool,
    },
    Saved {
        name: Arc<str>,
        saved: Saved,
    },
}

impl Desk {
    pub(crate) fn new(
        app: &str,
        keyspace: KeyspaceId,
        store: Arc<dyn Store>,
        post: Post,
        now_ms: Clock,
    ) -> Self {
        let (retention, letters, work, reading, rests_until_ms) = Default::default();
        let app = app.into();
        Self {
            app,
            keyspace,
            store,
            post,
            now_ms,
            retention,
            letters,
            work,
            reading,
            rests_until_ms,
        }
    }

    /// Takes note of the app's manifest, and sees to it that each of its subscriptions has a checkpoint.
    pub(super) fn begin(&mut self, app: &Arc<App>) {
        self.retention = app.retention;
        if app.subscriptions.is_empty() {
            return;
        }
        let (store, keyspace, app) = (Arc::clone(&self.store), self.keyspace, Arc::clone(app));
        self.work.push(Box::pin(async move {
            let mut backoff = StoreBackoff::default();
            while let Err(error) = begin(&*store, keyspace, &app).await {
                tracing::warn!(app = app.name, %error, "subscriptions can't begin yet");
                backoff.wait().await;
            }
            Done::Begun
        }));
    }

    /// Reads a page, unless it is being read. Says when to ask again while the store is left alone.
    pub(super) fn read(&mut self, now_ms: u64, page: Page) -> Result<(), u64> {
        if now_ms < self.rests_until_ms {
            return Err(self.rests_until_ms);
        }
        if !self.reading.insert(page) {
            return Ok(());
        }
        let wait = if page.waits { WAIT } else { Duration::ZERO };
        let (pick, bytes_max) = (RecordSelector::After(page.after), PAGE_BYTES);
        let request = RecordsRequest { keyspace: self.keyspace, selector: pick, bytes_max, wait };
        let (store, app) = (Arc::clone(&self.store), Arc::clone(&self.app));
        let keyspace = self.keyspace;
        self.work.push(Box::pin(async move {
            let found = store.records(request, Consistency::Linearizable).await;
            let oldest = match &found {
                Err(Error::Rejected(Refused::RecordsDropped { oldest })) => Ok(Some(*oldest)),
                // Whoever asks from the beginning on is not refused.
                Ok(found) if page.after == Position::ZERO && begins_late(found) => {
                    oldest_left(&*store, keyspace).await
                }
                _ => Ok(None),
            };
            let (found, has_gap) = match oldest {
                Ok(None) => (found, false),
                Ok(Some(oldest)) => (gone(&*store, keyspace, &app, page, oldest).await, true),
                Err(error) => (Err(error), false),
            };
            Done::Read { page, found, has_gap }
        }));
        Ok(())
    }

    pub(super) fn on_read(
        &mut self,
        now_ms: u64,
        page: Page,
        found: &Result<RecordsResponse, Error>,
    ) {
        self.reading.remove(&page);
        if let Err(error) = found {
            tracing::warn!(app = &*self.app, %error, "events can't be read; trying again");
            self.rests_until_ms = now_ms + REST_MS;
        }
    }

    /// Brings an event to its service.
    pub(super) fn post(
        &self,
        subscription: &Arc<Subscription>,
        name: &Arc<str>,
        sent: DeliveryAttempt,
    ) {
        let letter = self.letters.get(sent.position);
        let (store, keyspace) = (Arc::clone(&self.store), self.keyspace);
        let (post, app) = (Arc::clone(&self.post), Arc::clone(&self.app));
        let (subscription, name) = (Arc::clone(subscription), Arc::clone(name));
        self.work.push(Box::pin(async move {
            let letter = match letter {
                None => fetch(&*store, keyspace, sent.position).await,
                letter => Ok(letter),
            };
            let reply = match letter {
                Ok(Some(letter)) => {
                    let (attempt, event) = (sent.attempt, Arc::clone(&letter.event));
                    post(Parcel { app, subscription, attempt, event }).await
                }
                Ok(None) => Reply::Gone,
                Err(error) => Reply::Absent { reason: error.to_string() },
            };
            Done::Answered { name, sent, reply }
        }));
    }

    /// Gives events to somebody who pulls them.
    pub(super) fn hand_out(&self, name: &Arc<str>, pull: Pull, sent: Vec<DeliveryAttempt>) {
        let letters = sent.iter().map(|sent| (*sent, self.letters.get(sent.position)));
        let letters: Vec<_> = letters.collect();
        let (store, keyspace, name) = (Arc::clone(&self.store), self.keyspace, Arc::clone(name));
        self.work.push(Box::pin(async move {
            let (mut pulled, mut gone) = (Vec::new(), Vec::new());
            let (mut bytes, mut excess) = (0, Vec::new());
            for (index, (DeliveryAttempt { position, attempt }, letter)) in
                letters.into_iter().enumerate()
            {
                let letter = match letter {
                    None => fetch(&*store, keyspace, position).await,
                    letter => Ok(letter),
                };
                match letter {
                    Ok(Some(letter)) => {
                        bytes += letter.record.record.body.len();
                        if bytes > PULL_BYTES_MAX && !pulled.is_empty() {
                            excess = sent[index..].to_vec();
                            break;
                        }
                        let event = Arc::clone(&letter.event);
                        pulled.push(Pulled { event, attempt });
                    }
                    Ok(None) => gone.push(position),
                    // It is offered again when its lease is over.
                    Err(error) => tracing::warn!(%position, %error, "an event can't be read"),
                }
            }
            // Also who has left had them: their leases end.
            let _ = pull.answer.send(pulled);
            Done::HandedOut { name, gone, excess }
        }));
    }
}

/// Whether there is no first event. It may be that positions were left out.
fn begins_late(found: &RecordsResponse) -> bool {
    found.records.first().is_some_and(|first| first.position > FIRST)
}

/// What there is of a page whose events are kept no longer before `oldest`.
async fn gone(
    store: &dyn Store,
    keyspace: KeyspaceId,
    app: &str,
    page: Page,
    oldest: Position,
) -> Result<RecordsResponse, Error> {
    let after = page.after;
    if !page.waits {
        return fetch_copies(store, keyspace, after.next(), oldest).await;
    }
    tracing::warn!(
        app, %after, %oldest,
        "events are kept no longer that a subscription has yet to deliver"
    );
    let (records, next) = (Vec::new(), Position::new(oldest.get() - 1));
    Ok(RecordsResponse { records, next, revision: Revision::ZERO })
}

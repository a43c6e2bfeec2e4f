//! Who watches what, and how far each has been told.
//!
//! The head reader gives every event to those who are in step; the past reader leads the others after
//! them, in passes. A watcher is
//!
//! | state | found in | becomes |
//! |---|---|---|
//! | in step | `WatchHubState::synced` | lagging, when its outbox is full or the head reader had to skip revisions |
//! | lagging | `WatchHubState::lagging` | led, by the next pass that begins while its outbox has room |
//! | led | `WatchHubState::lagging` and the `CatchUpPass` | in step, when the pass comes to the head; lagging, when its outbox is full |
//!
//! It begins in step, or lagging if it wants something from the past. It ends when its client goes, cancels
//! it or loses the right to it; and while it lags or is led, when what it has yet to see was compacted.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::{Arc, PoisonError};

use synod_etcd_proto::etcdserverpb::WatchResponse;
use synod_keyspace::WatchIndex;
use synod_store::{Event, EventKind, KeyRange, KeyspaceId, Revision, WatchBatch};
use tokio::sync::{Notify, watch};

use super::change::SharedEvent;
use super::outbox::WatchOutbox;
use crate::Error;
use crate::convert::{revision, revision_number};
use crate::status_cache::StatusCache;
use crate::sync::{Mutex, MutexGuard};

/// The watchers of all clients.
pub(crate) struct WatchHub {
    pub(super) keyspace: KeyspaceId,
    status_cache: Arc<StatusCache>,
    state: Mutex<WatchHubState>,
    /// Wakes the past reader: someone lags whose outbox has room.
    pub(crate) wake_history_reader: Notify,
    /// Wakes the head reader where it rests.
    pub(super) wake_head_reader: Notify,
    /// Whether the head reader reads. It rests while no client has a use for it, because every
    /// write would cost it a wake-up.
    head_active: watch::Sender<bool>,
}

/// Watchers, counted.
pub(crate) struct WatcherCounts {
    pub(crate) watchers: u64,
    /// Those among them that have yet to see something.
    pub(crate) lagging: u64,
}

#[derive(Default)]
struct WatchHubState {
    /// How far the head reader has come, and with it all who are in step.
    head: Revision,
    watchers: HashMap<u64, RangeWatcher>,
    synced: WatchIndex,
    /// Those that have yet to see something up to the head, led or not.
    lagging: BTreeSet<u64>,
    last_id: u64,
    close_error: Option<Error>,
    /// Clients that have watchers, or are about to.
    subscribers: usize,
}

/// A client's use for the head reader, until it is dropped.
pub(crate) struct HubSubscription(Arc<WatchHub>);

impl Drop for HubSubscription {
    fn drop(&mut self) {
        self.0.state().subscribers -= 1;
    }
}

/// What a client watches.
pub(crate) struct RangeWatcher {
    /// The client's number for it.
    pub(crate) watch_id: i64,
    pub(crate) range: KeyRange,
    /// The first revision that was asked for; zero for what is new.
    pub(crate) start_revision: i64,
    pub(crate) wants_deletes: bool,
    pub(crate) wants_puts: bool,
    pub(crate) outbox: Arc<WatchOutbox>,
    /// Nothing before this is sent any more.
    pub(crate) next_revision: Revision,
    /// It got events since progress was last reported. They tell how far it is.
    pub(crate) had_events: bool,
}

/// Watchers that are led through the past together.
pub(super) struct CatchUpPass {
    /// The oldest revision that one of them has yet to see.
    pub(crate) from: Revision,
    watchers: WatchIndex,
    ids: Vec<u64>,
}

impl WatchHub {
    pub(super) fn new(keyspace: KeyspaceId, status_cache: Arc<StatusCache>) -> Self {
        Self {
            keyspace,
            status_cache,
            state: Mutex::default(),
            wake_history_reader: Notify::new(),
            wake_head_reader: Notify::new(),
            head_active: watch::Sender::new(true),
        }
    }

    /// Completes once the head reader reads, which it does then as long as the answer is kept.
    pub(crate) async fn subscribe(self: &Arc<Self>) -> HubSubscription {
        self.state().subscribers += 1;
        let subscription = HubSubscription(Arc::clone(self));
        self.wake_head_reader.notify_one();
        // The sender lives in `self`, so waiting can't fail.
        let _ = self.head_active.subscribe().wait_for(|is_active| *is_active).await;
        subscription
    }

    /// Whether the head reader may rest. It must [resume](Self::resume) when it is wanted.
    pub(crate) fn try_pause(&self) -> bool {
        let state = self.state();
        let is_idle = state.subscribers == 0 && state.close_error.is_none();
        if is_idle {
            self.head_active.send_replace(false);
        }
        is_idle
    }

    /// The head reader reads from `start` on.
    pub(super) fn resume(&self, start: Revision) {
        self.skip_to(start);
        self.head_active.send_replace(true);
    }

    /// Notes the newest revision while the head reader rests.
    pub(super) fn observe_revision(&self, revision: Revision) {
        self.status_cache.observe_revision(revision);
    }

    fn state(&self) -> MutexGuard<'_, WatchHubState> {
        // Every change of it is whole when a panic could come.
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Starts a watcher, tells its client so, and returns the hub's number for it.
    pub(crate) fn add(&self, mut watcher: RangeWatcher) -> u64 {
        let mut state = self.state();
        if let Some(error) = state.close_error {
            watcher.outbox.close(error);
        }
        // The head reader may not have come to what an answer has named already.
        let newest = state.head.max(self.status_cache.revision());
        let created =
            WatchResponse { watch_id: watcher.watch_id, created: true, ..WatchResponse::default() };
        watcher.outbox.send_control(created, newest);
        watcher.next_revision = revision(watcher.start_revision).unwrap_or_else(|| newest.next());
        state.last_id += 1;
        let id = state.last_id;
        if watcher.next_revision > state.head {
            state.synced.add(id, self.keyspace, &watcher.range);
        } else {
            state.lagging.insert(id);
            self.wake_history_reader.notify_one();
        }
        state.watchers.insert(id, watcher);
        id
    }

    pub(crate) fn count(&self) -> WatcherCounts {
        let state = self.state();
        let count = |len| u64::try_from(len).unwrap_or(u64::MAX);
        WatcherCounts { watchers: count(state.watchers.len()), lagging: count(state.lagging.len()) }
    }

    pub(crate) fn remove(&self, id: u64) {
        let mut state = self.state();
        state.watchers.remove(&id);
        state.synced.remove(id);
        state.lagging.remove(&id);
    }

    /// Answers a client that asks for progress: once for all its watchers, and not while one of them has
    /// yet to see something.
    pub(crate) fn report_stream_progress(
        &self,
        ids: impl Iterator<Item = u64>,
        outbox: &WatchOutbox,
    ) {
        let state = self.state();
        let mut ids = ids.peekable();
        if ids.peek().is_some() && ids.all(|id| state.is_up_to_date(id)) {
            let response = WatchResponse { watch_id: -1, ..WatchResponse::default() };
            outbox.send_control(response, state.head);
        }
    }

    /// Reports progress to each of these watchers, except to those that have yet to see something, and to
    /// those that had events since the last time.
    pub(crate) fn report_watcher_progress(&self, ids: impl Iterator<Item = u64>) {
        let mut state = self.state();
        let head = state.head;
        for id in ids {
            let is_up_to_date = state.is_up_to_date(id);
            let Some(watcher) = state.watchers.get_mut(&id) else { continue };
            if is_up_to_date && !watcher.had_events {
                let watch_id = watcher.watch_id;
                let response = WatchResponse { watch_id, ..WatchResponse::default() };
                watcher.outbox.send_control(response, head);
            }
            watcher.had_events = false;
        }
    }

    /// The head reader goes on at `start`. Whoever has yet to see something before it lags.
    pub(super) fn skip_to(&self, start: Revision) {
        let mut state = self.state();
        let (old_head, head) = (state.head, Revision::new(start.get() - 1));
        state.head = head;
        self.status_cache.observe_revision(head);
        if old_head == Revision::ZERO || old_head == head {
            return;
        }
        let WatchHubState { watchers, synced, lagging, .. } = &mut *state;
        for (id, watcher) in watchers {
            // Whoever lags already has yet to see what the others were told.
            if lagging.contains(id) {
                continue;
            }
            watcher.next_revision = watcher.next_revision.max(old_head.next());
            if watcher.next_revision <= head {
                synced.remove(*id);
                lagging.insert(*id);
            }
        }
        self.wake_history_reader.notify_one();
    }

    /// The head reader has come further.
    pub(super) fn advance(&self, batch: &WatchBatch) {
        self.status_cache.observe_revision(batch.revision);
        let mut state = self.state();
        let WatchHubState { watchers, synced, lagging, .. } = &mut *state;
        for id in distribute(self.keyspace, watchers, synced, batch) {
            synced.remove(id);
            lagging.insert(id);
        }
        state.head = batch.revision;
    }

    /// Begins to lead those who lag and have room.
    pub(super) fn start_pass(&self) -> Option<CatchUpPass> {
        let state = self.state();
        let eligible = state.lagging.iter().map(|id| (*id, &state.watchers[id]));
        let eligible: Vec<_> =
            eligible.filter(|(_, watcher)| watcher.outbox.has_capacity()).collect();
        let from = eligible.iter().map(|(_, watcher)| watcher.next_revision).min()?;
        let mut watchers = WatchIndex::new();
        for (id, watcher) in &eligible {
            watchers.add(*id, self.keyspace, &watcher.range);
        }
        Some(CatchUpPass { from, watchers, ids: eligible.into_iter().map(|(id, _)| id).collect() })
    }

    /// Leads them further. Returns whether they have come to the head, and are in step now.
    pub(super) fn advance_pass(&self, pass: &mut CatchUpPass, batch: &WatchBatch) -> bool {
        let mut state = self.state();
        let WatchHubState { head, watchers, synced, lagging, .. } = &mut *state;
        for id in distribute(self.keyspace, watchers, &pass.watchers, batch) {
            pass.watchers.remove(id);
            pass.ids.retain(|other| *other != id);
        }
        let is_caught_up = batch.revision >= *head;
        for id in &pass.ids {
            // It may have been removed meanwhile.
            let Some(watcher) = watchers.get_mut(id) else { continue };
            watcher.next_revision = watcher.next_revision.max(batch.revision.next());
            if is_caught_up {
                lagging.remove(id);
                synced.add(*id, self.keyspace, &watcher.range);
            }
        }
        is_caught_up
    }

    /// History was compacted: ends those who wanted what is gone.
    pub(crate) fn cancel_compacted(&self, compacted: Revision) {
        let mut state = self.state();
        let WatchHubState { watchers, lagging, .. } = &mut *state;
        lagging.retain(|id| {
            let watcher = &watchers[id];
            if watcher.next_revision >= compacted {
                return true;
            }
            watcher.outbox.send_compacted(*id, compacted);
            watchers.remove(id);
            false
        });
    }

    /// The store is gone, and with it everybody's stream.
    pub(crate) fn close(&self, error: Error) {
        let mut state = self.state();
        state.close_error = Some(error);
        // Whoever comes now is told at once.
        self.head_active.send_replace(true);
        state.watchers.values().for_each(|watcher| watcher.outbox.close(error));
    }
}

impl WatchHubState {
    /// Whether a watcher has seen everything up to the head, and the head is not before what it wants.
    fn is_up_to_date(&self, id: u64) -> bool {
        !self.lagging.contains(&id)
            && self
                .watchers
                .get(&id)
                .is_some_and(|watcher| revision_number(self.head) >= watcher.start_revision)
    }
}

/// Gives a batch to those among `index` whom it concerns. Returns those whose clients have no room;
/// they have got none of it.
fn distribute(
    keyspace: KeyspaceId,
    watchers: &mut HashMap<u64, RangeWatcher>,
    index: &WatchIndex,
    batch: &WatchBatch,
) -> Vec<u64> {
    let mut by_watcher: BTreeMap<u64, Vec<Arc<SharedEvent>>> = BTreeMap::new();
    if index.is_empty() {
        return Vec::new();
    }
    for event in &batch.events {
        let mut cached = None;
        for id in index.matching(keyspace, &event.kv.key) {
            if watchers.get(&id).is_some_and(|watcher| watcher.wants(event)) {
                let shared_event =
                    cached.get_or_insert_with(|| Arc::new(SharedEvent::new(event.clone())));
                by_watcher.entry(id).or_default().push(Arc::clone(shared_event));
            }
        }
    }
    let mut blocked = Vec::new();
    for (id, events) in by_watcher {
        let watcher = watchers.get_mut(&id).expect("it was found before");
        if watcher.outbox.has_capacity() {
            watcher.had_events = true;
            watcher.outbox.send_events(id, events, batch.revision);
        } else {
            watcher.next_revision = events[0].event.kv.mod_revision;
            blocked.push(id);
        }
    }
    blocked
}

impl RangeWatcher {
    fn wants(&self, event: &Event) -> bool {
        let is_wanted = match event.kind() {
            EventKind::Delete => self.wants_deletes,
            EventKind::Put => self.wants_puts,
        };
        is_wanted && event.kv.mod_revision >= self.next_revision
    }
}

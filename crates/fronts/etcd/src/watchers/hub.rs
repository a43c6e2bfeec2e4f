//! Tracks all watchers and their progress.
//!
//! The head reader delivers new events to synced watchers. The history reader catches up the other
//! watchers, in passes.
//!
//! | state | stored in | becomes |
//! |---|---|---|
//! | synced | `WatchHubState::synced` | lagging, if its outbox is full or the head reader skips revisions |
//! | lagging | `WatchHubState::lagging` | catching up, when a pass starts while its outbox has capacity |
//! | catching up | `WatchHubState::lagging` and the `CatchUpPass` | synced, when the pass reaches the head; lagging, if its outbox is full |
//!
//! A watcher starts synced, or lagging if it requests a past revision. It is removed when its
//! client disconnects, cancels it or loses permission, or when events that it still needs are
//! compacted.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::{Arc, PoisonError};

use synod_etcd_proto::etcdserverpb::WatchResponse;
use synod_keyspace::WatchIndex;
use synod_store::{Event, EventKind, KeyRange, KeyspaceId, Revision, WatchBatch};
use tokio::sync::{Notify, watch};

use super::outbox::WatchOutbox;
use super::shared_event::SharedEvent;
use crate::Error;
use crate::convert::{revision, revision_number};
use crate::status_cache::StatusCache;
use crate::sync::{Mutex, MutexGuard};

/// The watchers of all clients.
pub(crate) struct WatchHub {
    pub(super) keyspace: KeyspaceId,
    status_cache: Arc<StatusCache>,
    state: Mutex<WatchHubState>,
    /// Wakes the history reader when a lagging watcher's outbox has capacity.
    pub(crate) wake_history_reader: Notify,
    /// Wakes the paused head reader.
    pub(super) wake_head_reader: Notify,
    /// Whether the head reader is active. It pauses while there are no subscribers, because every
    /// write would wake it.
    head_active: watch::Sender<bool>,
}

pub(crate) struct WatcherCounts {
    pub(crate) watchers: u64,
    pub(crate) lagging: u64,
}

#[derive(Default)]
struct WatchHubState {
    /// The revision that the head reader and all synced watchers have reached.
    head: Revision,
    watchers: HashMap<u64, RangeWatcher>,
    synced: WatchIndex,
    /// Watchers that are behind the head, including those that are catching up.
    lagging: BTreeSet<u64>,
    last_id: u64,
    close_error: Option<Error>,
    /// The number of live [`HubSubscription`]s.
    subscribers: usize,
}

/// Keeps the head reader active until dropped.
pub(crate) struct HubSubscription(Arc<WatchHub>);

impl Drop for HubSubscription {
    fn drop(&mut self) {
        self.0.state().subscribers -= 1;
    }
}

/// A client's watch on a key range.
pub(crate) struct RangeWatcher {
    /// The id that the client uses.
    pub(crate) watch_id: i64,
    pub(crate) range: KeyRange,
    /// The requested first revision, or zero for new events only.
    pub(crate) start_revision: i64,
    pub(crate) wants_deletes: bool,
    pub(crate) wants_puts: bool,
    pub(crate) outbox: Arc<WatchOutbox>,
    /// Events before this revision are skipped.
    pub(crate) next_revision: Revision,
    /// Whether events were sent since the last progress notification. They make the next one
    /// redundant.
    pub(crate) had_events: bool,
}

/// Lagging watchers that catch up from history together.
pub(super) struct CatchUpPass {
    /// The oldest revision that any of the watchers needs.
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

    /// Waits until the head reader is active. It stays active while the subscription is held.
    pub(crate) async fn subscribe(self: &Arc<Self>) -> HubSubscription {
        self.state().subscribers += 1;
        let subscription = HubSubscription(Arc::clone(self));
        self.wake_head_reader.notify_one();
        // The sender lives in `self`, so waiting can't fail.
        let _ = self.head_active.subscribe().wait_for(|is_active| *is_active).await;
        subscription
    }

    /// Pauses the head reader if there are no subscribers, and returns whether it did. Once woken,
    /// the reader must call [`Self::resume`].
    pub(crate) fn try_pause(&self) -> bool {
        let state = self.state();
        let is_idle = state.subscribers == 0 && state.close_error.is_none();
        if is_idle {
            self.head_active.send_replace(false);
        }
        is_idle
    }

    /// Marks the head reader as active from `start` on.
    pub(super) fn resume(&self, start: Revision) {
        self.skip_to(start);
        self.head_active.send_replace(true);
    }

    /// Records the newest revision while the head reader is paused.
    pub(super) fn observe_revision(&self, revision: Revision) {
        self.status_cache.observe_revision(revision);
    }

    fn state(&self) -> MutexGuard<'_, WatchHubState> {
        // Ignore poisoning, because the state is consistent wherever a panic can occur.
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Adds a watcher, queues its `created` response, and returns its hub id.
    pub(crate) fn add(&self, mut watcher: RangeWatcher) -> u64 {
        let mut state = self.state();
        if let Some(error) = state.close_error {
            watcher.outbox.close(error);
        }
        // Another call may already have returned a revision that the head reader has not reached. A
        // watcher of new events must start after that revision.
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

    /// Handles a progress request with one response for all of a client's watchers. Sends nothing
    /// if any of them is behind.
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

    /// Sends a progress notification to each of these watchers that is up to date and had no events
    /// since the last call.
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

    /// Moves the head reader to `start`. Watchers that need a skipped revision become lagging.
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
            // A lagging watcher keeps its position, because it has not reached the old head.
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

    /// Delivers a batch from the head reader to the synced watchers.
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

    /// Starts a pass for the lagging watchers whose outboxes have capacity.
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

    /// Delivers a batch to the watchers of a pass. Returns whether they reached the head and are
    /// now synced.
    pub(super) fn advance_pass(&self, pass: &mut CatchUpPass, batch: &WatchBatch) -> bool {
        let mut state = self.state();
        let WatchHubState { head, watchers, synced, lagging, .. } = &mut *state;
        for id in distribute(self.keyspace, watchers, &pass.watchers, batch) {
            pass.watchers.remove(id);
            pass.ids.retain(|other| *other != id);
        }
        let is_caught_up = batch.revision >= *head;
        for id in &pass.ids {
            // The watcher may have been removed since the pass started.
            let Some(watcher) = watchers.get_mut(id) else { continue };
            watcher.next_revision = watcher.next_revision.max(batch.revision.next());
            if is_caught_up {
                lagging.remove(id);
                synced.add(*id, self.keyspace, &watcher.range);
            }
        }
        is_caught_up
    }

    /// Cancels the watchers that need compacted revisions.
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

    /// Ends all streams with `error`, because the store has stopped.
    pub(crate) fn close(&self, error: Error) {
        let mut state = self.state();
        state.close_error = Some(error);
        // Unblock `subscribe`, so that new clients get the error at once.
        self.head_active.send_replace(true);
        state.watchers.values().for_each(|watcher| watcher.outbox.close(error));
    }
}

impl WatchHubState {
    /// Returns whether a watcher is synced, and the head has reached its start revision.
    fn is_up_to_date(&self, id: u64) -> bool {
        !self.lagging.contains(&id)
            && self
                .watchers
                .get(&id)
                .is_some_and(|watcher| revision_number(self.head) >= watcher.start_revision)
    }
}

/// Delivers a batch to the matching watchers in `index`. Returns the watchers whose outboxes are
/// full, which received none of the batch.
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
        let watcher = watchers.get_mut(&id).expect("the watcher was found above");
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

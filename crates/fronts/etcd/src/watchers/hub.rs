//! Who watches what, and how far each has been told.
//!
//! The head reader gives every event to those who are in step; the past reader leads the others after
//! them, in passes. A watcher is
//!
//! | state | found in | becomes |
//! |---|---|---|
//! | in step | `State::in_step` | lagging, when its outbox is full or the head reader had to skip revisions |
//! | lagging | `State::lagging` | led, by the next pass that begins while its outbox has room |
//! | led | `State::lagging` and the `Pass` | in step, when the pass comes to the head; lagging, when its outbox is full |
//!
//! It begins in step, or lagging if it wants something from the past. It ends when its client goes, cancels
//! it or loses the right to it; and while it lags or is led, when what it has yet to see was compacted.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::{Arc, PoisonError};

use synod_etcd_proto::etcdserverpb::WatchResponse;
use synod_keyspace::WatchIndex;
use synod_store::{Event, EventKind, KeyRange, KeyspaceId, Revision, WatchBatch};
use tokio::sync::{Notify, watch};

use super::change::Change;
use super::outbox::Outbox;
use crate::Error;
use crate::convert::{revision, revision_number};
use crate::standing::Standing;
use crate::sync::{Mutex, MutexGuard};

/// The watchers of all clients.
pub(crate) struct Hub {
    pub(super) keyspace: KeyspaceId,
    standing: Arc<Standing>,
    state: Mutex<State>,
    /// Wakes the past reader: someone lags whose outbox has room.
    pub(crate) past_wanted: Notify,
    /// Wakes the head reader where it rests.
    pub(super) head_wanted: Notify,
    /// Whether the head reader reads. It rests while no client has a use for it, because every
    /// write would cost it a wake-up.
    head_reads: watch::Sender<bool>,
}

/// Watchers, counted.
pub(crate) struct Count {
    pub(crate) watchers: u64,
    /// Those among them that have yet to see something.
    pub(crate) lagging: u64,
}

#[derive(Default)]
struct State {
    /// How far the head reader has come, and with it all who are in step.
    head: Revision,
    watchers: HashMap<u64, Watcher>,
    in_step: WatchIndex,
    /// Those that have yet to see something up to the head, led or not.
    lagging: BTreeSet<u64>,
    last: u64,
    ended: Option<Error>,
    /// Clients that have watchers, or are about to.
    clients: usize,
}

/// A client's use for the head reader, until it is dropped.
pub(crate) struct Following(Arc<Hub>);

impl Drop for Following {
    fn drop(&mut self) {
        self.0.state().clients -= 1;
    }
}

/// What a client watches.
pub(crate) struct Watcher {
    /// The client's number for it.
    pub(crate) watch_id: i64,
    pub(crate) range: KeyRange,
    /// The first revision that was asked for; zero for what is new.
    pub(crate) from: i64,
    pub(crate) wants_deletes: bool,
    pub(crate) wants_puts: bool,
    pub(crate) outbox: Arc<Outbox>,
    /// Nothing before this is sent any more.
    pub(crate) next: Revision,
    /// It got events since progress was last reported. They tell how far it is.
    pub(crate) had_events: bool,
}

/// Watchers that are led through the past together.
pub(super) struct Pass {
    /// The oldest revision that one of them has yet to see.
    pub(crate) from: Revision,
    watchers: WatchIndex,
    ids: Vec<u64>,
}

impl Hub {
    pub(super) fn new(keyspace: KeyspaceId, standing: Arc<Standing>) -> Self {
        Self {
            keyspace,
            standing,
            state: Mutex::default(),
            past_wanted: Notify::new(),
            head_wanted: Notify::new(),
            head_reads: watch::Sender::new(true),
        }
    }

    /// Completes once the head reader reads, which it does then as long as the answer is kept.
    pub(crate) async fn follow(self: &Arc<Self>) -> Following {
        self.state().clients += 1;
        let following = Following(Arc::clone(self));
        self.head_wanted.notify_one();
        // The sender lives in `self`, so waiting can't fail.
        let _ = self.head_reads.subscribe().wait_for(|reads| *reads).await;
        following
    }

    /// Whether the head reader may rest. It must [resume](Self::resume) when it is wanted.
    pub(crate) fn rest(&self) -> bool {
        let state = self.state();
        let is_idle = state.clients == 0 && state.ended.is_none();
        if is_idle {
            self.head_reads.send_replace(false);
        }
        is_idle
    }

    /// The head reader reads from `start` on.
    pub(super) fn resume(&self, start: Revision) {
        self.skip_to(start);
        self.head_reads.send_replace(true);
    }

    /// Notes the newest revision while the head reader rests.
    pub(super) fn saw(&self, revision: Revision) {
        self.standing.saw(revision);
    }

    fn state(&self) -> MutexGuard<'_, State> {
        // Every change of it is whole when a panic could come.
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Starts a watcher, tells its client so, and returns the hub's number for it.
    pub(crate) fn add(&self, mut watcher: Watcher) -> u64 {
        let mut state = self.state();
        if let Some(error) = state.ended {
            watcher.outbox.end(error);
        }
        // The head reader may not have come to what an answer has named already.
        let newest = state.head.max(self.standing.revision());
        let created =
            WatchResponse { watch_id: watcher.watch_id, created: true, ..WatchResponse::default() };
        watcher.outbox.say(created, newest);
        watcher.next = revision(watcher.from).unwrap_or_else(|| newest.next());
        state.last += 1;
        let id = state.last;
        if watcher.next > state.head {
            state.in_step.add(id, self.keyspace, &watcher.range);
        } else {
            state.lagging.insert(id);
            self.past_wanted.notify_one();
        }
        state.watchers.insert(id, watcher);
        id
    }

    pub(crate) fn count(&self) -> Count {
        let state = self.state();
        let count = |len| u64::try_from(len).unwrap_or(u64::MAX);
        Count { watchers: count(state.watchers.len()), lagging: count(state.lagging.len()) }
    }

    pub(crate) fn remove(&self, id: u64) {
        let mut state = self.state();
        state.watchers.remove(&id);
        state.in_step.remove(id);
        state.lagging.remove(&id);
    }

    /// Answers a client that asks for progress: once for all its watchers, and not while one of them has
    /// yet to see something.
    pub(crate) fn report_to_all(&self, ids: impl Iterator<Item = u64>, outbox: &Outbox) {
        let state = self.state();
        let mut ids = ids.peekable();
        if ids.peek().is_some() && ids.all(|id| state.is_up_to_date(id)) {
            let word = WatchResponse { watch_id: -1, ..WatchResponse::default() };
            outbox.say(word, state.head);
        }
    }

    /// Reports progress to each of these watchers, except to those that have yet to see something, and to
    /// those that had events since the last time.
    pub(crate) fn report_to_each(&self, ids: impl Iterator<Item = u64>) {
        let mut state = self.state();
        let head = state.head;
        for id in ids {
            let is_up_to_date = state.is_up_to_date(id);
            let Some(watcher) = state.watchers.get_mut(&id) else { continue };
            if is_up_to_date && !watcher.had_events {
                let watch_id = watcher.watch_id;
                let word = WatchResponse { watch_id, ..WatchResponse::default() };
                watcher.outbox.say(word, head);
            }
            watcher.had_events = false;
        }
    }

    /// The head reader goes on at `start`. Whoever has yet to see something before it lags.
    pub(super) fn skip_to(&self, start: Revision) {
        let mut state = self.state();
        let (told, head) = (state.head, Revision::new(start.get() - 1));
        state.head = head;
        self.standing.saw(head);
        if told == Revision::ZERO || told == head {
            return;
        }
        let State { watchers, in_step, lagging, .. } = &mut *state;
        for (id, watcher) in watchers {
            // Whoever lags already has yet to see what the others were told.
            if lagging.contains(id) {
                continue;
            }
            watcher.next = watcher.next.max(told.next());
            if watcher.next <= head {
                in_step.remove(*id);
                lagging.insert(*id);
            }
        }
        self.past_wanted.notify_one();
    }

    /// The head reader has come further.
    pub(super) fn advance(&self, batch: &WatchBatch) {
        self.standing.saw(batch.revision);
        let mut state = self.state();
        let State { watchers, in_step, lagging, .. } = &mut *state;
        for id in distribute(self.keyspace, watchers, in_step, batch) {
            in_step.remove(id);
            lagging.insert(id);
        }
        state.head = batch.revision;
    }

    /// Begins to lead those who lag and have room.
    pub(super) fn begin_pass(&self) -> Option<Pass> {
        let state = self.state();
        let going = state.lagging.iter().map(|id| (*id, &state.watchers[id]));
        let going: Vec<_> = going.filter(|(_, watcher)| watcher.outbox.has_room()).collect();
        let from = going.iter().map(|(_, watcher)| watcher.next).min()?;
        let mut watchers = WatchIndex::new();
        for (id, watcher) in &going {
            watchers.add(*id, self.keyspace, &watcher.range);
        }
        Some(Pass { from, watchers, ids: going.into_iter().map(|(id, _)| id).collect() })
    }

    /// Leads them further. Returns whether they have come to the head, and are in step now.
    pub(super) fn advance_pass(&self, pass: &mut Pass, batch: &WatchBatch) -> bool {
        let mut state = self.state();
        let State { head, watchers, in_step, lagging, .. } = &mut *state;
        for id in distribute(self.keyspace, watchers, &pass.watchers, batch) {
            pass.watchers.remove(id);
            pass.ids.retain(|going| *going != id);
        }
        let is_over = batch.revision >= *head;
        for id in &pass.ids {
            // It may have been removed meanwhile.
            let Some(watcher) = watchers.get_mut(id) else { continue };
            watcher.next = watcher.next.max(batch.revision.next());
            if is_over {
                lagging.remove(id);
                in_step.add(*id, self.keyspace, &watcher.range);
            }
        }
        is_over
    }

    /// History was compacted: ends those who wanted what is gone.
    pub(crate) fn compacted(&self, compacted: Revision) {
        let mut state = self.state();
        let State { watchers, lagging, .. } = &mut *state;
        lagging.retain(|id| {
            let watcher = &watchers[id];
            if watcher.next >= compacted {
                return true;
            }
            watcher.outbox.overtaken(*id, compacted);
            watchers.remove(id);
            false
        });
    }

    /// The store is gone, and with it everybody's stream.
    pub(crate) fn end(&self, error: Error) {
        let mut state = self.state();
        state.ended = Some(error);
        // Whoever comes now is told at once.
        self.head_reads.send_replace(true);
        state.watchers.values().for_each(|watcher| watcher.outbox.end(error));
    }
}

impl State {
    /// Whether a watcher has seen everything up to the head, and the head is not before what it wants.
    fn is_up_to_date(&self, id: u64) -> bool {
        !self.lagging.contains(&id)
            && self
                .watchers
                .get(&id)
                .is_some_and(|watcher| revision_number(self.head) >= watcher.from)
    }
}

/// Gives a batch to those among `index` whom it concerns. Returns those whose clients have no room;
/// they have got none of it.
fn distribute(
    keyspace: KeyspaceId,
    watchers: &mut HashMap<u64, Watcher>,
    index: &WatchIndex,
    batch: &WatchBatch,
) -> Vec<u64> {
    let mut given: BTreeMap<u64, Vec<Arc<Change>>> = BTreeMap::new();
    if index.is_empty() {
        return Vec::new();
    }
    for event in &batch.events {
        let mut shared = None;
        for id in index.matching(keyspace, &event.kv.key) {
            if watchers.get(&id).is_some_and(|watcher| watcher.wants(event)) {
                let change = shared.get_or_insert_with(|| Arc::new(Change::new(event.clone())));
                given.entry(id).or_default().push(Arc::clone(change));
            }
        }
    }
    let mut late = Vec::new();
    for (id, changes) in given {
        let watcher = watchers.get_mut(&id).expect("it was found before");
        if watcher.outbox.has_room() {
            watcher.had_events = true;
            watcher.outbox.send(id, changes, batch.revision);
        } else {
            watcher.next = changes[0].event.kv.mod_revision;
            late.push(id);
        }
    }
    late
}

impl Watcher {
    fn wants(&self, event: &Event) -> bool {
        let is_wanted = match event.kind() {
            EventKind::Delete => self.wants_deletes,
            EventKind::Put => self.wants_puts,
        };
        is_wanted && event.kv.mod_revision >= self.next
    }
}

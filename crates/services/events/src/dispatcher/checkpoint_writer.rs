//! Stores how far a subscription has come, with the events that nobody tries any more.
//!
//! One write is on its way at a time, and what happens meanwhile goes into the next one. Each compares the version
//! that it follows. When another was there first, such as a person who moved the position, that one's word holds.

mod commit;

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use synod_delivery::{
    Checkpoint, Delivery, DeliveryInput, DeliveryLease, OpenRecord, RemovedRange,
};
use synod_spec::Subscription;
use synod_store::{Error, Position, Revision};

use super::VersionedCheckpoint;
use super::context::{DispatchContext, IoCompletion};
use super::copies::{CopyBatch, batch_limiter};
use crate::event_cache::CachedEvent;
use crate::storage::DeadLetter;
use commit::CheckpointCommit;

/// From one write to the next. After a crash, what was delivered since the last one is delivered again.
const INTERVAL_MIN_MS: u64 = 50;
/// The same after a failure.
const RETRY_DELAY_MS: u64 = 500;
/// So many events of others are passed over before that is stored, and for so long.
const UNSAVED_SCAN_MAX: u64 = 10_000;
const UNSAVED_SCAN_MS: u64 = 10_000;
/// The longest interval between writes, however many events are failing.
const INTERVAL_MAX_MS: u64 = 5000;
/// Delivery is suspended while this many dead letters are not stored.
const PENDING_DEAD_MAX: usize = 1000;
/// How much of events is kept in memory for letters that are yet to be stored. Others are read again.
const PENDING_DEAD_BYTES_MAX: usize = 16 << 20;

/// What is stored, and what is yet to be.
#[derive(Debug, Default)]
pub(super) struct CheckpointWriter {
    /// The version of the checkpoint that the next one follows.
    version: Revision,
    /// What it says.
    base: Arc<Checkpoint>,
    /// Up to where events had been looked at.
    read_position: Position,
    /// Since when events of others were passed over.
    unsaved_scan_since_ms: Option<u64>,
    dead: VecDeque<PendingDeadLetter>,
    /// What the events in them take.
    dead_bytes: usize,
    is_dirty: bool,
    is_writing: bool,
    has_conflict: bool,
    next_write_ms: u64,
    /// A write that is not urgent also waits until this time. See [`interval_ms`].
    throttled_until_ms: u64,
    /// What others are at work on while nobody is here to hear of it.
    leases: BTreeMap<Position, DeliveryLease>,
    removed: Option<RemovedRange>,
    /// Why the last write failed, if it did.
    last_error: Option<String>,
}

/// A dead letter that is yet to be stored, with its event if that is in memory.
#[derive(Clone, Debug)]
pub(super) struct PendingDeadLetter {
    pub(super) dead: DeadLetter,
    pub(super) cached: Option<Arc<CachedEvent>>,
}

impl PendingDeadLetter {
    fn len(&self) -> usize {
        self.cached.as_ref().map_or(0, |cached| cached.len())
    }

    /// The event is not finished: should nobody be here to store its letter, it is tried again.
    fn mark_open(&self, checkpoint: &mut Checkpoint) {
        let open = OpenRecord { since_ms: self.dead.since_ms, ..OpenRecord::default() };
        checkpoint.open.insert(Position::new(self.dead.position), open);
    }
}

/// Why dead letters stay in memory.
const QUOTA_EXCEEDED: &str = "there is no room for its dead letters: delete keys of the app, or decide about the letters that are there";

pub(crate) struct SaveResult {
    /// So many dead letters were in it.
    dead_letters: usize,
    /// Its dead letters or copies did not fit into the quota.
    is_full: bool,
    /// The checkpoint that was in it.
    checkpoint: Checkpoint,
    /// The new version of the checkpoint; `None` when another was there first.
    version: Result<Option<Revision>, Error>,
}

impl CheckpointWriter {
    pub(super) fn new(stored: &VersionedCheckpoint) -> Self {
        let VersionedCheckpoint { version, checkpoint } = stored;
        let (base, read_position, removed) =
            (Arc::new(checkpoint.clone()), checkpoint.done, checkpoint.removed);
        Self { version: *version, base, read_position, removed, ..Self::default() }
    }

    /// What others have decided who wrote `stored`; `None` when they have moved the position.
    pub(super) fn rebase(&mut self, stored: &VersionedCheckpoint) -> Option<Vec<DeliveryInput>> {
        if stored.checkpoint.moves != self.base.moves {
            return None;
        }
        let decisions = self.base.decisions(&stored.checkpoint);
        (self.version, self.base) = (stored.version, Arc::new(stored.checkpoint.clone()));
        self.has_conflict = false;
        Some(decisions)
    }

    /// Others have moved the position. What was given up before that is still to be stored.
    pub(super) fn reset_to(&mut self, stored: &VersionedCheckpoint) {
        let mut dead = std::mem::take(&mut self.dead);
        dead.retain(|pending| {
            stored.checkpoint.is_finished(Position::new(pending.dead.position), None)
        });
        let dead_bytes = dead.iter().map(PendingDeadLetter::len).sum();
        *self = Self { dead, dead_bytes, ..Self::new(stored) };
    }

    /// An event was delivered, or failed.
    pub(super) fn on_progress(&mut self, position: Position) {
        self.leases.remove(&position);
        self.is_dirty = true;
    }

    /// Events from `first` to `last` were removed before they were delivered.
    pub(super) fn on_removed(&mut self, now_ms: u64, first: Position, last: Position) {
        let removed = RemovedRange { first, last, at_ms: now_ms };
        self.removed = Some(self.removed.map_or(removed, |before| before.merge(removed)));
        self.is_dirty = true;
    }

    pub(super) fn removed(&self) -> Option<RemovedRange> {
        self.removed
    }

    /// What others wrote is not all that there is to say.
    pub(super) fn mark_dirty(&mut self) {
        self.is_dirty = true;
    }

    /// What can't be stored, and why.
    pub(super) fn last_error(&self) -> Option<String> {
        self.last_error.clone()
    }

    pub(super) fn on_dead(&mut self, mut pending: PendingDeadLetter) {
        if self.dead_bytes + pending.len() > PENDING_DEAD_BYTES_MAX {
            pending.cached = None;
        }
        self.dead_bytes += pending.len();
        self.dead.push_back(pending);
    }

    /// Whether delivery must wait until dead letters are stored.
    pub(super) fn is_backlogged(&self) -> bool {
        self.dead.len() >= PENDING_DEAD_MAX
    }

    /// Makes the next write urgent, because delivery is stopping.
    pub(super) fn unthrottle(&mut self) {
        self.throttled_until_ms = 0;
    }

    /// Whether others have moved the position.
    pub(super) fn is_moved(&self, stored: &VersionedCheckpoint) -> bool {
        self.is_behind(stored.version) && stored.checkpoint.moves != self.base.moves
    }

    /// Whether `version` was written by another, and the present state follows an older one.
    pub(super) fn is_behind(&self, version: Revision) -> bool {
        !self.is_writing && version > self.version
    }

    pub(super) fn is_writing(&self) -> bool {
        self.is_writing
    }

    /// Whether something has to be stored, or is about to be.
    pub(super) fn is_busy(&self) -> bool {
        self.is_writing || (!self.has_conflict && (self.is_dirty || !self.dead.is_empty()))
    }

    /// Starts a write if it is time. Says when it will be.
    pub(super) fn tick(
        &mut self,
        now_ms: u64,
        spec: &Subscription,
        delivery: &Delivery,
        context: &DispatchContext,
    ) -> Option<u64> {
        let read_position = delivery.read_position();
        let scan_is_due = self.should_save_scan(now_ms, read_position);
        if self.is_writing || self.has_conflict {
            return None;
        }
        if !self.is_busy() && !scan_is_due {
            return self.unsaved_scan_since_ms.map(|since_ms| since_ms + UNSAVED_SCAN_MS);
        }
        let throttled_until_ms = if self.is_backlogged() { 0 } else { self.throttled_until_ms };
        let next_ms = self.next_write_ms.max(throttled_until_ms);
        if now_ms < next_ms {
            return Some(next_ms);
        }
        let dead_letters = self.batch();
        let (copies, removed) = (self.base.copies.clone(), self.removed);
        let mut checkpoint = Checkpoint { copies, removed, ..delivery.checkpoint() };
        // Those that are not stored yet are not finished: should nobody be there to store them, they are tried again.
        self.dead
            .iter()
            .skip(dead_letters.len())
            .for_each(|pending| pending.mark_open(&mut checkpoint));
        for (position, open) in &mut checkpoint.open {
            open.lease = self.leases.get(position).cloned();
        }
        let copies = CopyBatch::for_checkpoint(now_ms, &checkpoint, spec, context);
        (self.is_dirty, self.read_position, self.unsaved_scan_since_ms) =
            (copies.has_more, read_position, None);
        self.is_writing = true;
        self.next_write_ms = now_ms + INTERVAL_MIN_MS;
        let has_more = copies.has_more || dead_letters.len() < self.dead.len();
        self.throttled_until_ms = if has_more { 0 } else { now_ms + interval_ms(&checkpoint) };
        let commit = CheckpointCommit {
            store: Arc::clone(&context.store),
            keyspace: context.keyspace,
            name: spec.name.as_str().into(),
            version: self.version,
            base: Arc::clone(&self.base),
        };
        context.pending.push(Box::pin(async move {
            let saved = commit.run(checkpoint, dead_letters, copies).await;
            IoCompletion::Saved { name: commit.name, saved }
        }));
        None
    }

    /// Whether enough events of others were passed over.
    fn should_save_scan(&mut self, now_ms: u64, read_position: Position) -> bool {
        if read_position <= self.read_position {
            return false;
        }
        let since_ms = *self.unsaved_scan_since_ms.get_or_insert(now_ms);
        read_position.get() > self.read_position.get() + UNSAVED_SCAN_MAX
            || now_ms >= since_ms + UNSAVED_SCAN_MS
    }

    /// Nothing more is sent. What was passed over is stored, too: the next manifest may be about it.
    pub(super) fn on_stop(
        &mut self,
        read_position: Position,
        leases: BTreeMap<Position, DeliveryLease>,
    ) {
        self.is_dirty |= read_position > self.read_position || !leases.is_empty();
        self.leases = leases;
    }

    pub(super) fn on_saved(&mut self, now_ms: u64, saved: SaveResult) {
        self.is_writing = false;
        let failed = saved.version.as_ref().err();
        self.last_error = failed.map(|error| format!("its position can't be stored: {error}"));
        match saved.version {
            Ok(Some(version)) => {
                let stored = self.dead.drain(..saved.dead_letters);
                self.dead_bytes -= stored.map(|pending| pending.len()).sum::<usize>();
                if saved.is_full {
                    self.last_error = (!self.dead.is_empty()).then(|| QUOTA_EXCEEDED.to_owned());
                    self.next_write_ms = now_ms + RETRY_DELAY_MS;
                }
                self.version = version;
                self.base = Arc::new(saved.checkpoint);
            }
            Ok(None) => self.has_conflict = true,
            Err(error) => {
                tracing::warn!(%error, "the position of a subscription can't be stored; trying again");
                self.is_dirty = true;
                self.next_write_ms = now_ms + RETRY_DELAY_MS;
            }
        }
    }

    fn batch(&self) -> Vec<PendingDeadLetter> {
        let mut fits = batch_limiter();
        self.dead.iter().take_while(|pending| fits(pending.cached.as_deref())).cloned().collect()
    }
}

/// The interval until the next write. Every write repeats all failing events, so an interval in proportion to their
/// number keeps the bytes per second constant. Up to 100 of them, [`INTERVAL_MIN_MS`] is longer.
fn interval_ms(checkpoint: &Checkpoint) -> u64 {
    (checkpoint.blocking().count() as u64 / 2).min(INTERVAL_MAX_MS)
}

//! Stores the checkpoint and dead letters of a subscription.
//!
//! One write is in flight at a time, and later progress goes into the next one. Each write is
//! conditional on the checkpoint's version. On a conflict, such as with an operator who moved the
//! position, the other writer wins.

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

/// The minimum interval between writes. After a crash, events delivered since the last write are
/// redelivered.
const INTERVAL_MIN_MS: u64 = 50;
/// The delay after a failed write.
const RETRY_DELAY_MS: u64 = 500;
/// Progress over non-matching events is saved only after this many events or milliseconds.
const UNSAVED_SCAN_MAX: u64 = 10_000;
const UNSAVED_SCAN_MS: u64 = 10_000;
/// The longest interval between writes, however many events are failing.
const INTERVAL_MAX_MS: u64 = 5000;
/// Delivery is suspended while this many dead letters are not stored.
const PENDING_DEAD_MAX: usize = 1000;
/// The memory budget for the events of unsaved dead letters. Events beyond it are reread.
const PENDING_DEAD_BYTES_MAX: usize = 16 << 20;

/// Tracks unsaved progress and schedules its writes.
#[derive(Debug, Default)]
pub(super) struct CheckpointWriter {
    /// The version of the stored checkpoint, which the next write expects.
    version: Revision,
    /// The stored checkpoint.
    base: Arc<Checkpoint>,
    /// The delivery's read position at the last write.
    read_position: Position,
    /// The time at which the delivery first read past `read_position`.
    unsaved_scan_since_ms: Option<u64>,
    pending_dead: VecDeque<PendingDeadLetter>,
    /// The size of the cached events in `pending_dead`.
    dead_bytes: usize,
    is_dirty: bool,
    is_writing: bool,
    has_conflict: bool,
    next_write_ms: u64,
    /// A write that is not urgent also waits until this time. See [`interval_ms`].
    throttled_until_ms: u64,
    /// The leases to save for the next daemon.
    leases: BTreeMap<Position, DeliveryLease>,
    removed: Option<RemovedRange>,
    /// The error of the last write, if it failed.
    last_error: Option<String>,
}

/// An unsaved dead letter, with its event if that is cached.
#[derive(Clone, Debug)]
pub(super) struct PendingDeadLetter {
    pub(super) letter: DeadLetter,
    pub(super) cached: Option<Arc<CachedEvent>>,
}

impl PendingDeadLetter {
    fn len(&self) -> usize {
        self.cached.as_ref().map_or(0, |cached| cached.len())
    }

    /// Marks the event as unfinished, so that it is retried if the daemon stops before the dead
    /// letter is stored.
    fn mark_open(&self, checkpoint: &mut Checkpoint) {
        let open = OpenRecord { first_failure_ms: self.letter.since_ms, ..OpenRecord::default() };
        checkpoint.open.insert(Position::new(self.letter.position), open);
    }
}

const QUOTA_EXCEEDED: &str = "the app's quota has no space for dead letters: delete keys of the app, or retry or skip \
     existing dead letters";

pub(crate) struct SaveResult {
    /// The number of dead letters in the write.
    dead_letters: usize,
    /// The dead letters or copies did not fit into the quota.
    quota_exceeded: bool,
    checkpoint: Checkpoint,
    /// The new version of the checkpoint, or `None` if another writer changed it first.
    version: Result<Option<Revision>, Error>,
}

impl CheckpointWriter {
    pub(super) fn new(stored: &VersionedCheckpoint) -> Self {
        let VersionedCheckpoint { version, checkpoint } = stored;
        let (base, read_position, removed) =
            (Arc::new(checkpoint.clone()), checkpoint.done, checkpoint.removed);
        Self { version: *version, base, read_position, removed, ..Self::default() }
    }

    /// Adopts a checkpoint that another writer stored, and returns its retries and skips. Returns
    /// `None` and changes nothing if the position was moved.
    pub(super) fn rebase(&mut self, stored: &VersionedCheckpoint) -> Option<Vec<DeliveryInput>> {
        if stored.checkpoint.moves != self.base.moves {
            return None;
        }
        let decisions = self.base.operator_decisions(&stored.checkpoint);
        (self.version, self.base) = (stored.version, Arc::new(stored.checkpoint.clone()));
        self.has_conflict = false;
        Some(decisions)
    }

    /// Adopts a moved checkpoint. Keeps the unsaved dead letters whose events are not redelivered.
    pub(super) fn reset_to(&mut self, stored: &VersionedCheckpoint) {
        let mut dead = std::mem::take(&mut self.pending_dead);
        dead.retain(|pending| {
            stored.checkpoint.is_finished(Position::new(pending.letter.position), None)
        });
        let dead_bytes = dead.iter().map(PendingDeadLetter::len).sum();
        *self = Self { pending_dead: dead, dead_bytes, ..Self::new(stored) };
    }

    /// Records that an attempt succeeded or failed.
    pub(super) fn on_progress(&mut self, position: Position) {
        self.leases.remove(&position);
        self.is_dirty = true;
    }

    /// Records that retention removed the undelivered events from `first` to `last`.
    pub(super) fn on_removed(&mut self, now_ms: u64, first: Position, last: Position) {
        let removed = RemovedRange { first, last, at_ms: now_ms };
        self.removed = Some(self.removed.map_or(removed, |before| before.merge(removed)));
        self.is_dirty = true;
    }

    pub(super) fn removed(&self) -> Option<RemovedRange> {
        self.removed
    }

    pub(super) fn mark_dirty(&mut self) {
        self.is_dirty = true;
    }

    pub(super) fn last_error(&self) -> Option<String> {
        self.last_error.clone()
    }

    pub(super) fn on_dead(&mut self, mut pending: PendingDeadLetter) {
        if self.dead_bytes + pending.len() > PENDING_DEAD_BYTES_MAX {
            pending.cached = None;
        }
        self.dead_bytes += pending.len();
        self.pending_dead.push_back(pending);
    }

    /// Returns whether delivery must wait until dead letters are stored.
    pub(super) fn is_backlogged(&self) -> bool {
        self.pending_dead.len() >= PENDING_DEAD_MAX
    }

    /// Makes the next write urgent, because delivery is stopping.
    pub(super) fn unthrottle(&mut self) {
        self.throttled_until_ms = 0;
    }

    /// Returns whether another writer has moved the position.
    pub(super) fn is_moved(&self, stored: &VersionedCheckpoint) -> bool {
        self.is_behind(stored.version) && stored.checkpoint.moves != self.base.moves
    }

    /// Returns whether `version` is a newer one from another writer.
    pub(super) fn is_behind(&self, version: Revision) -> bool {
        !self.is_writing && version > self.version
    }

    pub(super) fn is_writing(&self) -> bool {
        self.is_writing
    }

    /// Returns whether a write is in flight or needed.
    pub(super) fn is_busy(&self) -> bool {
        self.is_writing || (!self.has_conflict && (self.is_dirty || !self.pending_dead.is_empty()))
    }

    /// Starts a write if one is due. Otherwise returns the time at which one will be.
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
        let dead_letters = self.next_dead_letter_batch();
        let (copies, removed) = (self.base.copies.clone(), self.removed);
        let mut checkpoint = Checkpoint { copies, removed, ..delivery.checkpoint() };
        // Dead letters outside this batch stay open, so that their events are retried after a
        // crash.
        self.pending_dead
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
        let has_more = copies.has_more || dead_letters.len() < self.pending_dead.len();
        self.throttled_until_ms = if has_more { 0 } else { now_ms + interval_ms(&checkpoint) };
        let commit = CheckpointCommit {
            store: Arc::clone(&context.store),
            keyspace: context.keyspace,
            name: spec.name.as_str().into(),
            version: self.version,
            base: Arc::clone(&self.base),
        };
        context.pending_io.push(Box::pin(async move {
            let saved = commit.run(checkpoint, dead_letters, copies).await;
            IoCompletion::Saved { name: commit.name, saved }
        }));
        None
    }

    /// Returns whether progress over non-matching events is due to be saved.
    fn should_save_scan(&mut self, now_ms: u64, read_position: Position) -> bool {
        if read_position <= self.read_position {
            return false;
        }
        let since_ms = *self.unsaved_scan_since_ms.get_or_insert(now_ms);
        read_position.get() > self.read_position.get() + UNSAVED_SCAN_MAX
            || now_ms >= since_ms + UNSAVED_SCAN_MS
    }

    /// Schedules the final write. It includes progress over non-matching events, because the next
    /// manifest may match them.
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
        self.last_error = failed.map(|error| format!("failed to store the checkpoint: {error}"));
        match saved.version {
            Ok(Some(version)) => {
                let stored = self.pending_dead.drain(..saved.dead_letters);
                self.dead_bytes -= stored.map(|pending| pending.len()).sum::<usize>();
                if saved.quota_exceeded {
                    self.last_error =
                        (!self.pending_dead.is_empty()).then(|| QUOTA_EXCEEDED.to_owned());
                    self.next_write_ms = now_ms + RETRY_DELAY_MS;
                }
                self.version = version;
                self.base = Arc::new(saved.checkpoint);
            }
            Ok(None) => self.has_conflict = true,
            Err(error) => {
                tracing::warn!(%error, "failed to store a subscription's checkpoint; retrying");
                self.is_dirty = true;
                self.next_write_ms = now_ms + RETRY_DELAY_MS;
            }
        }
    }

    fn next_dead_letter_batch(&self) -> Vec<PendingDeadLetter> {
        let mut fits = batch_limiter();
        self.pending_dead
            .iter()
            .take_while(|pending| fits(pending.cached.as_deref()))
            .cloned()
            .collect()
    }
}

/// Returns the interval until the next write. Every write repeats all failing events, so an
/// interval in proportion to their number keeps the bytes per second constant. Up to 100 of them,
/// [`INTERVAL_MIN_MS`] is longer.
fn interval_ms(checkpoint: &Checkpoint) -> u64 {
    (checkpoint.blocking().count() as u64 / 2).min(INTERVAL_MAX_MS)
}

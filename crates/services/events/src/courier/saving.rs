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

use super::Stored;
use super::copies::{Copies, fit};
use super::desk::{Desk, Done};
use crate::letters::Letter;
use crate::stored::DeadLetter;
use commit::Commit;

/// From one write to the next. After a crash, what was delivered since the last one is delivered again.
const PAUSE_MS: u64 = 50;
/// The same after a failure.
const REST_MS: u64 = 500;
/// So many events of others are passed over before that is stored, and for so long.
const PASSED_MAX: u64 = 10_000;
const PASSED_MS: u64 = 10_000;
/// The longest interval between writes, however many events are failing.
const INTERVAL_MAX_MS: u64 = 5000;
/// Delivery is suspended while this many dead letters are not stored.
const DRAFTS_MAX: usize = 1000;
/// How much of events is kept in memory for letters that are yet to be stored. Others are read again.
const DRAFTS_BYTES: usize = 16 << 20;

/// What is stored, and what is yet to be.
#[derive(Debug, Default)]
pub(super) struct Saving {
    /// The version of the checkpoint that the next one follows.
    version: Revision,
    /// What it says.
    base: Arc<Checkpoint>,
    /// Up to where events had been looked at.
    looked: Position,
    /// Since when events of others were passed over.
    passes_since_ms: Option<u64>,
    dead: VecDeque<Draft>,
    /// What the events in them take.
    dead_bytes: usize,
    is_due: bool,
    is_writing: bool,
    is_overtaken: bool,
    next_ms: u64,
    /// A write that is not urgent also waits until this time. See [`interval_ms`].
    throttled_until_ms: u64,
    /// What others are at work on while nobody is here to hear of it.
    lent: BTreeMap<Position, DeliveryLease>,
    removed: Option<RemovedRange>,
    /// Why the last write failed, if it did.
    trouble: Option<String>,
}

/// A dead letter that is yet to be stored, with its event if that is in memory.
#[derive(Clone, Debug)]
pub(super) struct Draft {
    pub(super) dead: DeadLetter,
    pub(super) letter: Option<Arc<Letter>>,
}

impl Draft {
    fn len(&self) -> usize {
        self.letter.as_ref().map_or(0, |letter| letter.len())
    }

    /// The event is not finished: should nobody be here to store its letter, it is tried again.
    fn mark(&self, checkpoint: &mut Checkpoint) {
        let open = OpenRecord { since_ms: self.dead.since_ms, ..OpenRecord::default() };
        checkpoint.open.insert(Position::new(self.dead.position), open);
    }
}

/// Why dead letters stay in memory.
const FULL: &str = "there is no room for its dead letters: delete keys of the app, or decide about the letters that are there";

pub(crate) struct Saved {
    /// So many dead letters were in it.
    letters: usize,
    /// Its dead letters or copies did not fit into the quota.
    is_full: bool,
    /// The checkpoint that was in it.
    checkpoint: Checkpoint,
    /// The new version of the checkpoint; `None` when another was there first.
    version: Result<Option<Revision>, Error>,
}

impl Saving {
    pub(super) fn new(stored: &Stored) -> Self {
        let Stored { version, checkpoint } = stored;
        let (base, looked, removed) =
            (Arc::new(checkpoint.clone()), checkpoint.done, checkpoint.removed);
        Self { version: *version, base, looked, removed, ..Self::default() }
    }

    /// What others have decided who wrote `stored`; `None` when they have moved the position.
    pub(super) fn follow(&mut self, stored: &Stored) -> Option<Vec<DeliveryInput>> {
        if stored.checkpoint.moves != self.base.moves {
            return None;
        }
        let decisions = self.base.decisions(&stored.checkpoint);
        (self.version, self.base) = (stored.version, Arc::new(stored.checkpoint.clone()));
        self.is_overtaken = false;
        Some(decisions)
    }

    /// Others have moved the position. What was given up before that is still to be stored.
    pub(super) fn go_on_from(&mut self, stored: &Stored) {
        let mut dead = std::mem::take(&mut self.dead);
        dead.retain(|draft| {
            stored.checkpoint.is_finished(Position::new(draft.dead.position), None)
        });
        let dead_bytes = dead.iter().map(Draft::len).sum();
        *self = Self { dead, dead_bytes, ..Self::new(stored) };
    }

    /// An event was delivered, or failed.
    pub(super) fn on_progress(&mut self, position: Position) {
        self.lent.remove(&position);
        self.is_due = true;
    }

    /// Events from `first` to `last` were removed before they were delivered.
    pub(super) fn on_removed(&mut self, now_ms: u64, first: Position, last: Position) {
        let removed = RemovedRange { first, last, at_ms: now_ms };
        self.removed = Some(self.removed.map_or(removed, |before| before.merge(removed)));
        self.is_due = true;
    }

    pub(super) fn removed(&self) -> Option<RemovedRange> {
        self.removed
    }

    /// What others wrote is not all that there is to say.
    pub(super) fn on_difference(&mut self) {
        self.is_due = true;
    }

    /// What can't be stored, and why.
    pub(super) fn trouble(&self) -> Option<String> {
        self.trouble.clone()
    }

    pub(super) fn on_dead(&mut self, mut draft: Draft) {
        if self.dead_bytes + draft.len() > DRAFTS_BYTES {
            draft.letter = None;
        }
        self.dead_bytes += draft.len();
        self.dead.push_back(draft);
    }

    /// Whether delivery must wait until dead letters are stored.
    pub(super) fn is_backlogged(&self) -> bool {
        self.dead.len() >= DRAFTS_MAX
    }

    /// Makes the next write urgent, because delivery is stopping.
    pub(super) fn unthrottle(&mut self) {
        self.throttled_until_ms = 0;
    }

    /// Whether others have moved the position.
    pub(super) fn is_moved(&self, stored: &Stored) -> bool {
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
        self.is_writing || (!self.is_overtaken && (self.is_due || !self.dead.is_empty()))
    }

    /// Starts a write if it is time. Says when it will be.
    pub(super) fn turn(
        &mut self,
        now_ms: u64,
        spec: &Subscription,
        delivery: &Delivery,
        desk: &Desk,
    ) -> Option<u64> {
        let looked = delivery.read_position();
        let has_passed = self.has_passed(now_ms, looked);
        if self.is_writing || self.is_overtaken {
            return None;
        }
        if !self.is_busy() && !has_passed {
            return self.passes_since_ms.map(|since_ms| since_ms + PASSED_MS);
        }
        let throttled_until_ms = if self.is_backlogged() { 0 } else { self.throttled_until_ms };
        let next_ms = self.next_ms.max(throttled_until_ms);
        if now_ms < next_ms {
            return Some(next_ms);
        }
        let letters = self.batch();
        let (copies, removed) = (self.base.copies.clone(), self.removed);
        let mut checkpoint = Checkpoint { copies, removed, ..delivery.checkpoint() };
        // Those that are not stored yet are not finished: should nobody be there to store them, they are tried again.
        self.dead.iter().skip(letters.len()).for_each(|draft| draft.mark(&mut checkpoint));
        for (position, open) in &mut checkpoint.open {
            open.lease = self.lent.get(position).cloned();
        }
        let copies = Copies::wanted(now_ms, &checkpoint, spec, desk);
        (self.is_due, self.looked, self.passes_since_ms) = (copies.are_more, looked, None);
        self.is_writing = true;
        self.next_ms = now_ms + PAUSE_MS;
        let has_more = copies.are_more || letters.len() < self.dead.len();
        self.throttled_until_ms = if has_more { 0 } else { now_ms + interval_ms(&checkpoint) };
        let commit = Commit {
            store: Arc::clone(&desk.store),
            keyspace: desk.keyspace,
            name: spec.name.as_str().into(),
            version: self.version,
            base: Arc::clone(&self.base),
        };
        desk.work.push(Box::pin(async move {
            let saved = commit.run(checkpoint, letters, copies).await;
            Done::Saved { name: commit.name, saved }
        }));
        None
    }

    /// Whether enough events of others were passed over.
    fn has_passed(&mut self, now_ms: u64, looked: Position) -> bool {
        if looked <= self.looked {
            return false;
        }
        let since_ms = *self.passes_since_ms.get_or_insert(now_ms);
        looked.get() > self.looked.get() + PASSED_MAX || now_ms >= since_ms + PASSED_MS
    }

    /// Nothing more is sent. What was passed over is stored, too: the next manifest may be about it.
    pub(super) fn on_leave(&mut self, looked: Position, lent: BTreeMap<Position, DeliveryLease>) {
        self.is_due |= looked > self.looked || !lent.is_empty();
        self.lent = lent;
    }

    pub(super) fn on_saved(&mut self, now_ms: u64, saved: Saved) {
        self.is_writing = false;
        let failed = saved.version.as_ref().err();
        self.trouble = failed.map(|why| format!("its position can't be stored: {why}"));
        match saved.version {
            Ok(Some(version)) => {
                let stored = self.dead.drain(..saved.letters);
                self.dead_bytes -= stored.map(|draft| draft.len()).sum::<usize>();
                if saved.is_full {
                    self.trouble = (!self.dead.is_empty()).then(|| FULL.to_owned());
                    self.next_ms = now_ms + REST_MS;
                }
                self.version = version;
                self.base = Arc::new(saved.checkpoint);
            }
            Ok(None) => self.is_overtaken = true,
            Err(error) => {
                tracing::warn!(%error, "the position of a subscription can't be stored; trying again");
                self.is_due = true;
                self.next_ms = now_ms + REST_MS;
            }
        }
    }

    fn batch(&self) -> Vec<Draft> {
        let mut fits = fit();
        self.dead.iter().take_while(|draft| fits(draft.letter.as_deref())).cloned().collect()
    }
}

/// The interval until the next write. Every write repeats all failing events, so an interval in proportion to their
/// number keeps the bytes per second constant. Up to 100 of them, [`PAUSE_MS`] is longer.
fn interval_ms(checkpoint: &Checkpoint) -> u64 {
    (checkpoint.blocking().count() as u64 / 2).min(INTERVAL_MAX_MS)
}

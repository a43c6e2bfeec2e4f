//! How far a subscription has come.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use synod_base::{Bytes, Position};

use crate::DeliveryInput;

/// How far a subscription has come. Its next driver goes on from here.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Checkpoint {
    /// Everything up to here is finished, but for what is open, and what lies behind it.
    pub done: Position,
    /// What is not.
    pub open: BTreeMap<Position, OpenRecord>,
    /// Keys of which more records wait than are named here one by one.
    pub backlogs: BTreeMap<Bytes, KeyBacklog>,
    /// How often somebody has moved it.
    pub moves: u32,
    /// Records of which the driver has copies: their own may be removed while they are open.
    pub copies: BTreeSet<Position>,
    /// What was removed before the subscriber had it, if anything was since somebody moved it.
    pub removed: Option<RemovedRange>,
}

impl Checkpoint {
    /// Everything up to here is finished.
    #[must_use]
    pub fn position(&self) -> Position {
        let backlog = self.backlogs.values().map(|backlog| backlog.from);
        let first = self.open.keys().copied().chain(backlog).min();
        first.map_or(self.done, |first| Position::new(first.get().saturating_sub(1)))
    }

    /// The records that are failing or held, oldest first. Each blocks the later records of its key.
    pub fn blocking(&self) -> impl Iterator<Item = (Position, &OpenRecord)> {
        let open = self.open.iter().map(|(position, open)| (*position, open));
        open.filter(|(_, open)| open.is_held || open.since_ms.is_some())
    }

    /// Adds to `removed` the records before `oldest` that have yet to be read, given that the driver is at `read`.
    pub fn record_removed(&mut self, now_ms: u64, read: Position, oldest: Position) {
        let first = self.backlogs.values().map(|backlog| backlog.from).fold(read.next(), Ord::min);
        if first < oldest {
            let unread =
                RemovedRange { first, last: Position::new(oldest.get() - 1), at_ms: now_ms };
            self.removed = Some(self.removed.map_or(unread, |earlier| earlier.merge(unread)));
        }
    }

    /// Whether everything that `other` has finished is finished here, too.
    #[must_use]
    pub fn covers(&self, other: &Self) -> bool {
        let is_new =
            |position: &Position| *position > other.done || other.open.contains_key(position);
        let covers_backlog = |(key, backlog): (&Bytes, &KeyBacklog)| {
            backlog.from > other.done
                || other.backlogs.get(key).is_some_and(|theirs| theirs.from <= backlog.from)
        };
        self.done >= other.done
            && self.open.keys().all(is_new)
            && self.backlogs.iter().all(covers_backlog)
    }

    /// Whether the subscriber has the record of this key, or nobody tries it any more.
    #[must_use]
    pub fn is_finished(&self, position: Position, key: Option<&Bytes>) -> bool {
        let backlog = key.and_then(|key| self.backlogs.get(key));
        position <= self.done
            && !self.open.contains_key(&position)
            && backlog.is_none_or(|backlog| position < backlog.from)
    }

    /// What others have decided who made `changed` of this one. Where they have moved it, that is not all.
    #[must_use]
    pub fn decisions(&self, changed: &Self) -> Vec<DeliveryInput> {
        let is_retried = |(position, open): &(&Position, &OpenRecord)| {
            !open.is_held && self.open.get(position) != Some(open)
        };
        let retried = changed.open.iter().filter(is_retried);
        let is_gone = |position: &&Position| !changed.open.contains_key(position);
        let skipped = self.open.keys().filter(is_gone);
        let retried = retried.map(|(position, _)| DeliveryInput::Retried(*position));
        retried.chain(skipped.map(|position| DeliveryInput::Skipped(*position))).collect()
    }

    /// The same after `done`, where `kept` is the first record that there still is. What was not finished up to there
    /// still is not; what follows comes again.
    #[must_use]
    pub fn moved_to(&self, done: Position, oldest_retained: Position) -> Self {
        let stays = |position: &Position| {
            *position <= done || *position < oldest_retained && self.copies.contains(position)
        };
        // Whatever was refused has its dead letter, and is to hold nobody up any more.
        let open = self.open.iter().filter(|(position, open)| stays(position) && !open.is_held);
        let backlog = self.backlogs.iter().filter(|(_, backlog)| backlog.from <= done);
        Self {
            done,
            open: open.map(|(position, open)| (*position, open.clone())).collect(),
            backlogs: backlog.map(|(key, backlog)| (key.clone(), *backlog)).collect(),
            moves: self.moves.wrapping_add(1),
            copies: self.copies.clone(),
            removed: None,
        }
    }

    /// Forgets copies of what is finished, at most so many, and returns which they are.
    pub fn take_unused_copies(&mut self, max: usize) -> Vec<Position> {
        let is_unused = |position: &&Position| !self.open.contains_key(position);
        let unused: Vec<_> = self.copies.iter().filter(is_unused).take(max).copied().collect();
        self.copies.retain(|position| unused.binary_search(position).is_err());
        unused
    }

    /// Has a record tried again that was refused or given up. One that has not been tried yet stays as it is.
    pub fn retry(&mut self, position: Position) {
        // What is kept no longer is not come to by itself.
        if position <= self.done || self.copies.contains(&position) {
            self.open.insert(position, OpenRecord::default());
        }
    }

    /// Has the next record of its key follow one that holds it.
    pub fn skip(&mut self, position: Position) {
        if self.open.get(&position).is_some_and(|open| open.is_held) {
            self.open.remove(&position);
        }
    }
}

/// What is known of a record that is not finished.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct OpenRecord {
    /// Since when it has failed, in milliseconds since the Unix epoch.
    pub since_ms: Option<u64>,
    /// It was refused or given up, and holds its key.
    pub is_held: bool,
    /// The subscriber had it when the driver ended, and may still be at work on it.
    pub lease: Option<DeliveryLease>,
}

/// Who was given a record, when, and how long it may take. Times are in milliseconds since the Unix epoch.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DeliveryLease {
    /// Since when they have it.
    pub since_ms: u64,
    /// Nobody waits for an answer after that.
    pub until_ms: u64,
    /// One of these has it, as far as that is known.
    pub holders: Arc<[String]>,
}

/// Records that were removed before the subscriber had them, or could say what becomes of them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RemovedRange {
    pub first: Position,
    /// The last one. Not all in between need to be among them.
    pub last: Position,
    /// When that was last noticed, in milliseconds since the Unix epoch.
    pub at_ms: u64,
}

impl RemovedRange {
    /// These and those.
    #[must_use]
    pub fn merge(self, other: Self) -> Self {
        Self {
            first: self.first.min(other.first),
            last: self.last.max(other.last),
            at_ms: self.at_ms.max(other.at_ms),
        }
    }
}

/// The records of a key that are not known one by one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct KeyBacklog {
    /// All from here on wait.
    pub from: Position,
    /// About how many there are.
    pub count: u64,
}

#[cfg(test)]
mod tests {
    use super::*;

    fn checkpoint(done: u64, open: &[u64]) -> Checkpoint {
        let open = open.iter().map(|position| (Position::new(*position), OpenRecord::default()));
        Checkpoint { done: Position::new(done), open: open.collect(), ..Checkpoint::default() }
    }

    #[test]
    fn derives_decisions_from_changed_checkpoint() {
        let mut base = checkpoint(7, &[3]);
        let held = OpenRecord { since_ms: Some(1), is_held: true, lease: None };
        base.open.extend([4, 5].map(|position| (Position::new(position), held.clone())));
        let mut changed = base.clone();
        assert_eq!(base.decisions(&changed), []);
        changed.retry(Position::new(1));
        changed.retry(Position::new(4));
        changed.skip(Position::new(5));
        // Not held, and not tried yet.
        changed.skip(Position::new(3));
        changed.retry(Position::new(8));
        let [first, fourth, fifth] = [1, 4, 5].map(Position::new);
        let expected = [
            DeliveryInput::Retried(first),
            DeliveryInput::Retried(fourth),
            DeliveryInput::Skipped(fifth),
        ];
        assert_eq!(base.decisions(&changed), expected);
    }

    #[test]
    fn move_keeps_earlier_unfinished_records() {
        let mut before = checkpoint(9, &[2, 5, 7]);
        let backlog = |from: u64| KeyBacklog { from: Position::new(from), count: 1 };
        before.backlogs.extend([("a".into(), backlog(3)), ("b".into(), backlog(6))]);
        let moved = before.moved_to(Position::new(5), Position::new(6));
        let expected = Checkpoint {
            backlogs: [("a".into(), backlog(3))].into(),
            moves: 1,
            ..checkpoint(5, &[2, 5])
        };
        assert_eq!(moved, expected);
        assert_eq!(
            moved.moved_to(Position::new(9), Position::new(10)),
            Checkpoint { done: Position::new(9), moves: 2, ..expected }
        );
    }

    #[test]
    fn move_keeps_copy_open_only_if_record_was_removed() {
        let mut before = checkpoint(9, &[7, 8]);
        before.copies.extend([7, 8].map(Position::new));
        let open = |oldest_retained| {
            let moved = before.moved_to(Position::new(5), Position::new(oldest_retained));
            moved.open.keys().map(|position| position.get()).collect::<Vec<_>>()
        };
        assert_eq!([open(6), open(8), open(9)], [vec![], vec![7], vec![7, 8]]);
        let mut moved = before.moved_to(Position::new(5), Position::new(6));
        assert_eq!(moved.take_unused_copies(1), [Position::new(7)]);
        assert_eq!(moved.take_unused_copies(9), [Position::new(8)]);
    }

    #[test]
    fn covers_accounts_for_open_records_and_backlogs() {
        let check = |ours: Checkpoint, theirs: Checkpoint| ours.covers(&theirs);
        assert!(check(checkpoint(5, &[]), checkpoint(5, &[])));
        assert!(check(checkpoint(9, &[7]), checkpoint(5, &[])));
        assert!(check(checkpoint(5, &[3]), checkpoint(5, &[3, 4])));
        assert!(!check(checkpoint(4, &[]), checkpoint(5, &[])));
        assert!(!check(checkpoint(9, &[3]), checkpoint(5, &[4])));
        let backlog = |from: u64| {
            let backlog = KeyBacklog { from: Position::new(from), count: 1 };
            Checkpoint { backlogs: [("a".into(), backlog)].into(), ..checkpoint(9, &[]) }
        };
        assert!(check(backlog(6), checkpoint(5, &[])) && check(backlog(4), backlog(3)));
        assert!(!check(backlog(5), checkpoint(5, &[])) && !check(backlog(3), backlog(4)));
        assert_eq!((backlog(4).position().get(), checkpoint(9, &[]).position().get()), (3, 9));
        let is_finished = |key: &str| backlog(4).is_finished(Position::new(4), Some(&key.into()));
        assert_eq!((is_finished("a"), is_finished("b")), (false, true));
    }
}

//! How far a subscription has come.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use synod_base::{Bytes, Position};

use crate::Input;

/// How far a subscription has come. Its next driver goes on from here.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Checkpoint {
    /// Everything up to here is finished, but for what is open, and what lies behind it.
    pub done: Position,
    /// What is not.
    pub open: BTreeMap<Position, Open>,
    /// Keys of which more records wait than are named here one by one.
    pub behind: BTreeMap<Bytes, Behind>,
    /// How often somebody has moved it.
    pub moves: u32,
    /// Records of which the driver has copies: their own may be removed while they are open.
    pub copies: BTreeSet<Position>,
    /// What was removed before the subscriber had it, if anything was since somebody moved it.
    pub removed: Option<Removed>,
}

impl Checkpoint {
    /// Everything up to here is finished.
    #[must_use]
    pub fn position(&self) -> Position {
        let behind = self.behind.values().map(|behind| behind.from);
        let first = self.open.keys().copied().chain(behind).min();
        first.map_or(self.done, |first| Position::new(first.get().saturating_sub(1)))
    }

    /// The records that are failing or held, oldest first. Each blocks the later records of its key.
    pub fn blocking(&self) -> impl Iterator<Item = (Position, &Open)> {
        let open = self.open.iter().map(|(position, open)| (*position, open));
        open.filter(|(_, open)| open.is_held || open.since_ms.is_some())
    }

    /// Adds to `removed` the records before `oldest` that have yet to be read, given that the driver is at `read`.
    pub fn note_removed(&mut self, now_ms: u64, read: Position, oldest: Position) {
        let first = self.behind.values().map(|behind| behind.from).fold(read.next(), Ord::min);
        if first < oldest {
            let unread = Removed { first, last: Position::new(oldest.get() - 1), at_ms: now_ms };
            self.removed = Some(self.removed.map_or(unread, |known| known.and(unread)));
        }
    }

    /// Whether everything that `other` has finished is finished here, too.
    #[must_use]
    pub fn covers(&self, other: &Self) -> bool {
        let is_new =
            |position: &Position| *position > other.done || other.open.contains_key(position);
        let is_behind = |(key, behind): (&Bytes, &Behind)| {
            behind.from > other.done
                || other.behind.get(key).is_some_and(|theirs| theirs.from <= behind.from)
        };
        self.done >= other.done && self.open.keys().all(is_new) && self.behind.iter().all(is_behind)
    }

    /// Whether the subscriber has the record of this key, or nobody tries it any more.
    #[must_use]
    pub fn is_finished(&self, position: Position, key: Option<&Bytes>) -> bool {
        let behind = key.and_then(|key| self.behind.get(key));
        position <= self.done
            && !self.open.contains_key(&position)
            && behind.is_none_or(|behind| position < behind.from)
    }

    /// What others have decided who made `changed` of this one. Where they have moved it, that is not all.
    #[must_use]
    pub fn decisions(&self, changed: &Self) -> Vec<Input> {
        let is_retried = |(position, open): &(&Position, &Open)| {
            !open.is_held && self.open.get(position) != Some(open)
        };
        let retried = changed.open.iter().filter(is_retried);
        let is_gone = |position: &&Position| !changed.open.contains_key(position);
        let skipped = self.open.keys().filter(is_gone);
        let retried = retried.map(|(position, _)| Input::Retried(*position));
        retried.chain(skipped.map(|position| Input::Skipped(*position))).collect()
    }

    /// The same after `done`, where `kept` is the first record that there still is. What was not finished up to there
    /// still is not; what follows comes again.
    #[must_use]
    pub fn moved_to(&self, done: Position, kept: Position) -> Self {
        let stays = |position: &Position| {
            *position <= done || *position < kept && self.copies.contains(position)
        };
        // Whatever was refused has its dead letter, and is to hold nobody up any more.
        let open = self.open.iter().filter(|(position, open)| stays(position) && !open.is_held);
        let behind = self.behind.iter().filter(|(_, behind)| behind.from <= done);
        Self {
            done,
            open: open.map(|(position, open)| (*position, open.clone())).collect(),
            behind: behind.map(|(key, behind)| (key.clone(), *behind)).collect(),
            moves: self.moves.wrapping_add(1),
            copies: self.copies.clone(),
            removed: None,
        }
    }

    /// Forgets copies of what is finished, at most so many, and returns which they are.
    pub fn take_needless_copies(&mut self, max: usize) -> Vec<Position> {
        let is_needless = |one: &&Position| !self.open.contains_key(one);
        let needless: Vec<_> = self.copies.iter().filter(is_needless).take(max).copied().collect();
        self.copies.retain(|one| needless.binary_search(one).is_err());
        needless
    }

    /// Has a record tried again that was refused or given up. One that has not been tried yet stays as it is.
    pub fn retry(&mut self, position: Position) {
        // What is kept no longer is not come to by itself.
        if position <= self.done || self.copies.contains(&position) {
            self.open.insert(position, Open::default());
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
pub struct Open {
    /// Since when it has failed, in milliseconds since the Unix epoch.
    pub since_ms: Option<u64>,
    /// It was refused or given up, and holds its key.
    pub is_held: bool,
    /// The subscriber had it when the driver ended, and may still be at work on it.
    pub lent: Option<Lent>,
}

/// Who was given a record, when, and how long it may take. Times are in milliseconds since the Unix epoch.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Lent {
    /// Since when they have it.
    pub since_ms: u64,
    /// Nobody waits for an answer after that.
    pub until_ms: u64,
    /// One of these has it, as far as that is known.
    pub by: Arc<[String]>,
}

/// Records that were removed before the subscriber had them, or could say what becomes of them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Removed {
    pub first: Position,
    /// The last one. Not all in between need to be among them.
    pub last: Position,
    /// When that was last noticed, in milliseconds since the Unix epoch.
    pub at_ms: u64,
}

impl Removed {
    /// These and those.
    #[must_use]
    pub fn and(self, other: Self) -> Self {
        Self {
            first: self.first.min(other.first),
            last: self.last.max(other.last),
            at_ms: self.at_ms.max(other.at_ms),
        }
    }
}

/// The records of a key that are not known one by one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Behind {
    /// All from here on wait.
    pub from: Position,
    /// About how many there are.
    pub count: u64,
}

#[cfg(test)]
mod tests {
    use super::*;

    fn checkpoint(done: u64, open: &[u64]) -> Checkpoint {
        let open = open.iter().map(|position| (Position::new(*position), Open::default()));
        Checkpoint { done: Position::new(done), open: open.collect(), ..Checkpoint::default() }
    }

    #[test]
    fn what_others_changed_are_their_decisions() {
        let mut base = checkpoint(7, &[3]);
        let held = Open { since_ms: Some(1), is_held: true, lent: None };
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
        let expect = [Input::Retried(first), Input::Retried(fourth), Input::Skipped(fifth)];
        assert_eq!(base.decisions(&changed), expect);
    }

    #[test]
    fn who_goes_on_elsewhere_forgets_nothing() {
        let mut before = checkpoint(9, &[2, 5, 7]);
        let behind = |from: u64| Behind { from: Position::new(from), count: 1 };
        before.behind.extend([("a".into(), behind(3)), ("b".into(), behind(6))]);
        let moved = before.moved_to(Position::new(5), Position::new(6));
        let expect = Checkpoint {
            behind: [("a".into(), behind(3))].into(),
            moves: 1,
            ..checkpoint(5, &[2, 5])
        };
        assert_eq!(moved, expect);
        assert_eq!(
            moved.moved_to(Position::new(9), Position::new(10)),
            Checkpoint { done: Position::new(9), moves: 2, ..expect }
        );
    }

    #[test]
    fn a_copy_is_tried_again_only_where_its_record_can_not_come() {
        let mut before = checkpoint(9, &[7, 8]);
        before.copies.extend([7, 8].map(Position::new));
        let open = |kept| {
            let moved = before.moved_to(Position::new(5), Position::new(kept));
            moved.open.keys().map(|position| position.get()).collect::<Vec<_>>()
        };
        assert_eq!([open(6), open(8), open(9)], [vec![], vec![7], vec![7, 8]]);
        let mut moved = before.moved_to(Position::new(5), Position::new(6));
        assert_eq!(moved.take_needless_copies(1), [Position::new(7)]);
        assert_eq!(moved.take_needless_copies(9), [Position::new(8)]);
    }

    #[test]
    fn what_is_open_in_one_of_two_is_not_covered_by_it() {
        let check = |ours: Checkpoint, theirs: Checkpoint| ours.covers(&theirs);
        assert!(check(checkpoint(5, &[]), checkpoint(5, &[])));
        assert!(check(checkpoint(9, &[7]), checkpoint(5, &[])));
        assert!(check(checkpoint(5, &[3]), checkpoint(5, &[3, 4])));
        assert!(!check(checkpoint(4, &[]), checkpoint(5, &[])));
        assert!(!check(checkpoint(9, &[3]), checkpoint(5, &[4])));
        let behind = |from: u64| {
            let behind = Behind { from: Position::new(from), count: 1 };
            Checkpoint { behind: [("a".into(), behind)].into(), ..checkpoint(9, &[]) }
        };
        assert!(check(behind(6), checkpoint(5, &[])) && check(behind(4), behind(3)));
        assert!(!check(behind(5), checkpoint(5, &[])) && !check(behind(3), behind(4)));
        assert_eq!((behind(4).position().get(), checkpoint(9, &[]).position().get()), (3, 9));
        let is_finished = |key: &str| behind(4).is_finished(Position::new(4), Some(&key.into()));
        assert_eq!((is_finished("a"), is_finished("b")), (false, true));
    }
}

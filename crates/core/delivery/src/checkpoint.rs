//! The persistent progress of a subscription.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use synod_base::{Bytes, Position};

use crate::DeliveryInput;

/// The progress of a subscription, from which a new driver resumes.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Checkpoint {
    /// All records up to this position are finished, except those in `open` and `backlogs`.
    pub done: Position,
    /// The unfinished records that are tracked individually.
    pub open: BTreeMap<Position, OpenRecord>,
    /// The keys that have more pending records than `open` lists.
    pub backlogs: BTreeMap<Bytes, KeyBacklog>,
    /// The number of times that an operator has moved the position.
    pub moves: u32,
    /// Records that the driver has copied, because retention may remove them while they are open.
    pub copies: BTreeSet<Position>,
    /// Records that retention has removed undelivered since the position was last moved.
    pub removed: Option<RemovedRange>,
}

impl Checkpoint {
    /// Returns the position up to which every record is finished.
    #[must_use]
    pub fn position(&self) -> Position {
        let backlog = self.backlogs.values().map(|backlog| backlog.from);
        let first = self.open.keys().copied().chain(backlog).min();
        first.map_or(self.done, |first| Position::new(first.get().saturating_sub(1)))
    }

    /// Returns the records that are failing or held, oldest first. Each blocks the later records of
    /// its key.
    pub fn blocking(&self) -> impl Iterator<Item = (Position, &OpenRecord)> {
        let open = self.open.iter().map(|(position, open)| (*position, open));
        open.filter(|(_, open)| open.is_held || open.first_failure_ms.is_some())
    }

    /// Adds to `removed` the unread records that retention has deleted: those before
    /// `oldest_retained` that are in a backlog or after `read_position`.
    pub fn record_removed(
        &mut self,
        now_ms: u64,
        read_position: Position,
        oldest_retained: Position,
    ) {
        let first =
            self.backlogs.values().map(|backlog| backlog.from).fold(read_position.next(), Ord::min);
        if first < oldest_retained {
            let unread = RemovedRange {
                first,
                last: Position::new(oldest_retained.get() - 1),
                at_ms: now_ms,
            };
            self.removed = Some(self.removed.map_or(unread, |earlier| earlier.merge(unread)));
        }
    }

    /// Returns whether every record that is finished in `other` is also finished here.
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

    /// Returns whether the record, which has this key, was delivered or given up.
    #[must_use]
    pub fn is_finished(&self, position: Position, key: Option<&Bytes>) -> bool {
        let backlog = key.and_then(|key| self.backlogs.get(key));
        position <= self.done
            && !self.open.contains_key(&position)
            && backlog.is_none_or(|backlog| position < backlog.from)
    }

    /// Returns the operator's retries and skips that turned this checkpoint into `changed`. A move
    /// of the position is not reported.
    #[must_use]
    pub fn operator_decisions(&self, changed: &Self) -> Vec<DeliveryInput> {
        let is_retried = |(position, open): &(&Position, &OpenRecord)| {
            !open.is_held && self.open.get(position) != Some(open)
        };
        let retried = changed.open.iter().filter(is_retried);
        let is_gone = |position: &&Position| !changed.open.contains_key(position);
        let skipped = self.open.keys().filter(is_gone);
        let retried = retried.map(|(position, _)| DeliveryInput::Retried(*position));
        retried.chain(skipped.map(|position| DeliveryInput::Skipped(*position))).collect()
    }

    /// Returns a checkpoint that resumes after `done`. Unfinished records up to `done` stay
    /// unfinished, and later records are redelivered. `oldest_retained` is the first record that
    /// still exists.
    #[must_use]
    pub fn moved_to(&self, done: Position, oldest_retained: Position) -> Self {
        let stays = |position: &Position| {
            *position <= done || *position < oldest_retained && self.copies.contains(position)
        };
        // A held record already has its dead letter, and must stop blocking its key.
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

    /// Removes up to `max` copies of finished records and returns their positions.
    pub fn take_unused_copies(&mut self, max: usize) -> Vec<Position> {
        let is_unused = |position: &&Position| !self.open.contains_key(position);
        let unused: Vec<_> = self.copies.iter().filter(is_unused).take(max).copied().collect();
        self.copies.retain(|position| unused.binary_search(position).is_err());
        unused
    }

    /// Reopens a record that was rejected or given up. Does nothing for a record that delivery has
    /// not reached.
    pub fn retry(&mut self, position: Position) {
        // Delivery would never reach a record that exists only as a copy.
        if position <= self.done || self.copies.contains(&position) {
            self.open.insert(position, OpenRecord::default());
        }
    }

    /// Drops a held record, which unblocks its key.
    pub fn skip(&mut self, position: Position) {
        if self.open.get(&position).is_some_and(|open| open.is_held) {
            self.open.remove(&position);
        }
    }
}

/// The stored state of an unfinished record.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct OpenRecord {
    /// The time of the first failure, in milliseconds since the Unix epoch.
    pub first_failure_ms: Option<u64>,
    /// The record was rejected or given up, and blocks its key.
    pub is_held: bool,
    /// Set if the record was in flight when the driver stopped. The subscriber may still be
    /// processing it.
    pub lease: Option<DeliveryLease>,
}

/// A subscriber's claim on a record in flight. Times are in milliseconds since the Unix epoch.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DeliveryLease {
    /// The time at which the record was sent.
    pub sent_ms: u64,
    /// The deadline for the response.
    pub deadline_ms: u64,
    /// The instances that may have the record. Empty if unknown.
    pub holders: Arc<[String]>,
}

/// Records that retention removed before the subscriber acknowledged them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RemovedRange {
    pub first: Position,
    /// The last lost record. Some records between `first` and `last` may have been delivered.
    pub last: Position,
    /// The time at which a loss was last detected, in milliseconds since the Unix epoch.
    pub at_ms: u64,
}

impl RemovedRange {
    /// Returns the range that spans both.
    #[must_use]
    pub fn merge(self, other: Self) -> Self {
        Self {
            first: self.first.min(other.first),
            last: self.last.max(other.last),
            at_ms: self.at_ms.max(other.at_ms),
        }
    }
}

/// The pending records of a key that are not tracked individually.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct KeyBacklog {
    /// All records of the key from this position on are pending.
    pub from: Position,
    /// The approximate number of records.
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
        let held = OpenRecord { first_failure_ms: Some(1), is_held: true, lease: None };
        base.open.extend([4, 5].map(|position| (Position::new(position), held.clone())));
        let mut changed = base.clone();
        assert_eq!(base.operator_decisions(&changed), []);
        changed.retry(Position::new(1));
        changed.retry(Position::new(4));
        changed.skip(Position::new(5));
        // Neither has an effect: record 3 is not held, and record 8 has not been reached.
        changed.skip(Position::new(3));
        changed.retry(Position::new(8));
        let [first, fourth, fifth] = [1, 4, 5].map(Position::new);
        let expected = [
            DeliveryInput::Retried(first),
            DeliveryInput::Retried(fourth),
            DeliveryInput::Skipped(fifth),
        ];
        assert_eq!(base.operator_decisions(&changed), expected);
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

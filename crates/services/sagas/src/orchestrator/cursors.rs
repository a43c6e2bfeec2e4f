//! Tracks how far the event log was read for each saga that waits for events.
//!
//! Positions are not stored, so after a restart each saga reads from where it started. Sagas of similar age share a
//! cursor, and cursors merge when they meet. A saga's delay thus depends on its own age and not on the oldest saga's.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use synod_store::Position;

/// A saga shares a cursor that is at most this many events away.
const MAX_SHARING_DISTANCE: u64 = 2048;
const CURSORS_MAX: usize = 24;

type SagaIds = BTreeSet<Arc<str>>;

#[derive(Debug, Default)]
pub(super) struct EventCursors {
    /// The sagas that need the events after each position.
    cursors: BTreeMap<Position, SagaIds>,
    /// Sagas that have no cursor yet, oldest first.
    unassigned: BTreeSet<(Position, Arc<str>)>,
    /// The positions after which a read is in flight.
    reads_in_flight: BTreeSet<Position>,
}

impl EventCursors {
    /// Adds a saga that needs the events after `from`.
    pub(super) fn add(&mut self, id: &Arc<str>, from: Position) {
        self.unassigned.insert((from, Arc::clone(id)));
    }

    pub(super) fn remove(&mut self, id: &Arc<str>, from: Position) {
        self.unassigned.remove(&(from, Arc::clone(id)));
        self.cursors.retain(|_, ids| {
            ids.remove(id);
            !ids.is_empty()
        });
    }

    pub(super) fn oldest(&self) -> Option<Position> {
        self.cursors.keys().next().copied()
    }

    /// Returns the positions after which the caller must start a read.
    pub(super) fn start_reads(&mut self) -> Vec<Position> {
        if let Some(&(last, _)) = self.unassigned.last() {
            let newest = self.cursors.keys().copied().fold(last, Position::max);
            for (from, id) in std::mem::take(&mut self.unassigned) {
                self.cursor_for(from, newest).insert(id);
            }
        }
        self.cursors.keys().copied().filter(|after| self.reads_in_flight.insert(*after)).collect()
    }

    /// Picks or creates the cursor for a saga. Sharing an older cursor at most doubles the events
    /// that the saga has to read. So each further cursor is half as far behind as the one before,
    /// and together they read the history at most twice.
    fn cursor_for(&mut self, from: Position, newest: Position) -> &mut SagaIds {
        let is_full = self.cursors.len() >= CURSORS_MAX;
        let is_within =
            |position: Position, max: u64| is_full || position.get().abs_diff(from.get()) <= max;
        let older = self.cursors.range(..=from).next_back().map(|(position, _)| *position);
        if let Some(position) = older.filter(|position| {
            is_within(*position, MAX_SHARING_DISTANCE.max(newest.get() - from.get()))
        }) {
            return self.cursors.entry(position).or_default();
        }
        // Sagas ignore events that they have seen, so a cursor can move back.
        let newer = self.cursors.range(from..).next().map(|(position, _)| *position);
        let moved = newer
            .filter(|position| is_within(*position, MAX_SHARING_DISTANCE))
            .and_then(|position| self.cursors.remove(&position));
        self.cursors.entry(from).or_insert(moved.unwrap_or_default())
    }

    /// Moves every cursor within a page that was read to the end of that page.
    pub(super) fn advance(&mut self, after: Position, next: Position) {
        self.reads_in_flight.remove(&after);
        while let Some((&position, _)) =
            self.cursors.range(after..).next().filter(|(position, _)| **position < next)
        {
            let mut moved = self.cursors.remove(&position).unwrap_or_default();
            let merged = self.cursors.entry(next).or_default();
            if merged.len() < moved.len() {
                std::mem::swap(merged, &mut moved);
            }
            merged.extend(moved);
        }
    }

    /// Whether the saga's cursor is at `position`. Other sagas would receive the page that ends there out of order.
    pub(super) fn is_at(&self, id: &str, position: Position) -> bool {
        self.cursors.get(&position).is_some_and(|ids| ids.contains(id))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reads_history_at_most_twice() {
        for last in [30_000, 3_000_000] {
            let mut cursors = EventCursors::default();
            for from in (0..=last).rev().step_by(500) {
                cursors.add(&from.to_string().into(), Position::new(from));
            }
            let mut reads = cursors.start_reads();
            assert!(last - reads.last().unwrap().get() <= MAX_SHARING_DISTANCE);
            let mut events = 0;
            while !reads.is_empty() {
                for after in reads.into_iter().filter(|after| after.get() < last) {
                    let next = last.min(after.get() + 700);
                    events += next - after.get();
                    cursors.advance(after, Position::new(next));
                }
                reads = cursors.start_reads();
            }
            assert!(events <= 2 * last, "{events} of {last}");
            assert!(
                (0..=last)
                    .step_by(500)
                    .all(|from| cursors.is_at(&from.to_string(), Position::new(last)))
            );
        }
    }
}

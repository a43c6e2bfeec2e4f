//! The records of each key in their order, and where those go on that are not known.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use synod_base::{Bytes, Position};

use crate::KeyBacklog;

/// The records of one key, or those without one. Each waits for the one before it.
pub(crate) type Lane = Option<Bytes>;

/// The records that wait, by lane. Of a key of which many do, the first ones are known, and the others are read again
/// when it is their turn.
#[derive(Clone, Debug, Default)]
pub(crate) struct Lanes {
    queues: BTreeMap<Lane, VecDeque<Position>>,
    backlogs: BTreeMap<Bytes, KeyBacklog>,
    /// The keys behind of which no record is known, by the position where they go on.
    starved: BTreeSet<(Position, Bytes)>,
}

impl Lanes {
    pub(crate) fn new(backlog: BTreeMap<Bytes, KeyBacklog>) -> Self {
        let starved = backlog.iter().map(|(key, backlog)| (backlog.from, key.clone())).collect();
        Self { queues: BTreeMap::new(), backlogs: backlog, starved }
    }

    pub(crate) fn first(&self, lane: &Lane) -> Option<Position> {
        self.queues.get(lane)?.front().copied()
    }

    /// The keys of which more records wait than are known.
    pub(crate) fn backlogs(&self) -> &BTreeMap<Bytes, KeyBacklog> {
        &self.backlogs
    }

    /// Where the first key goes on of which no record is known.
    pub(crate) fn first_starved(&self) -> Option<Position> {
        self.starved.first().map(|(from, _)| *from)
    }

    /// Whether a record that was not read before is to be known. Of a key with `known_max` of them it is not.
    pub(crate) fn admit(&mut self, lane: &Lane, position: Position, max_tracked: usize) -> bool {
        let Some(key) = lane else { return true };
        if let Some(backlog) = self.backlogs.get_mut(key) {
            backlog.count += 1;
            return false;
        }
        let is_full = self.queues.get(lane).is_some_and(|queue| queue.len() >= max_tracked);
        if is_full {
            self.backlogs.insert(key.clone(), KeyBacklog { from: position, count: 1 });
        }
        !is_full
    }

    /// Adds a record in the order of positions, but never before the first one when that is `busy`.
    pub(crate) fn insert(&mut self, lane: &Lane, position: Position, head_in_flight: bool) {
        if let Some(key) = lane
            && let Some(backlog) = self.backlogs.get(key)
        {
            self.starved.remove(&(backlog.from, key.clone()));
        }
        let queue = self.queues.entry(lane.clone()).or_default();
        let is_later = |other: &Position| *other > position;
        let index = match queue.back() {
            Some(last) if is_later(last) => queue.iter().position(is_later).unwrap_or_default(),
            _ => queue.len(),
        };
        queue.insert(index.max(usize::from(head_in_flight && !queue.is_empty())), position);
    }

    pub(crate) fn remove(&mut self, lane: &Lane, position: Position) {
        let queue = self.queues.get_mut(lane).expect("each record has its lane");
        let index = queue.iter().position(|other| *other == position);
        queue.remove(index.expect("each record is in its lane"));
        if queue.is_empty() {
            self.queues.remove(lane);
            if let Some(key) = lane
                && let Some(backlog) = self.backlogs.get(key)
            {
                self.starved.insert((backlog.from, key.clone()));
            }
        }
    }

    /// Records after `after` and up to `to` were read again. Returns those that are to be known from now on; of a key
    /// not more than `known_max`. All up to `read` have been looked at before.
    pub(crate) fn catch_up(
        &mut self,
        after: Position,
        records: impl IntoIterator<Item = (Position, Lane)>,
        to: Position,
        read: Position,
        max_tracked: usize,
    ) -> Vec<(Position, Lane)> {
        let to = to.min(read);
        let (mut admitted, mut full) = (Vec::new(), BTreeSet::new());
        for (position, lane) in records {
            let Some(key) = &lane else { continue };
            let Some(backlog) = self.backlogs.get_mut(key) else { continue };
            // What lies before its place is known, or finished. One whose place is further back is not served by this page.
            let is_next = backlog.from > after && position >= backlog.from && position <= to;
            if !is_next || full.contains(key) {
                continue;
            }
            if self.queues.get(&lane).is_some_and(|queue| queue.len() >= max_tracked) {
                Self::advance_backlog(&mut self.starved, key, backlog, position);
                full.insert(key.clone());
                continue;
            }
            backlog.count = backlog.count.saturating_sub(1);
            self.insert(&lane, position, false);
            admitted.push((position, lane));
        }
        for (key, backlog) in &mut self.backlogs {
            if backlog.from > after && backlog.from <= to && !full.contains(key) {
                Self::advance_backlog(&mut self.starved, key, backlog, to.next());
            }
        }
        let starved = &mut self.starved;
        self.backlogs.retain(|key, backlog| {
            let keep = backlog.from <= read;
            if !keep {
                starved.remove(&(backlog.from, key.clone()));
            }
            keep
        });
        admitted
    }

    fn advance_backlog(
        starved: &mut BTreeSet<(Position, Bytes)>,
        key: &Bytes,
        backlog: &mut KeyBacklog,
        from: Position,
    ) {
        if starved.remove(&(backlog.from, key.clone())) {
            starved.insert((from, key.clone()));
        }
        backlog.from = from;
    }
}

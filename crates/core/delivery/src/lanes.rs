//! Per-key queues of pending records.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use synod_base::{Bytes, Position};

use crate::KeyBacklog;

/// Identifies a queue of records that are delivered in order. Records without a key share the lane
/// `None`.
pub(crate) type Lane = Option<Bytes>;

/// The pending records, by lane. Only the first records of a long lane are tracked; the rest form a
/// backlog that is reread later.
#[derive(Clone, Debug, Default)]
pub(crate) struct Lanes {
    queues: BTreeMap<Lane, VecDeque<Position>>,
    backlogs: BTreeMap<Bytes, KeyBacklog>,
    /// The keys that have a backlog but no tracked record, ordered by the start of the backlog.
    starved: BTreeSet<(Position, Bytes)>,
}

impl Lanes {
    pub(crate) fn new(backlogs: BTreeMap<Bytes, KeyBacklog>) -> Self {
        let starved = backlogs.iter().map(|(key, backlogs)| (backlogs.from, key.clone())).collect();
        Self { queues: BTreeMap::new(), backlogs, starved }
    }

    pub(crate) fn first(&self, lane: &Lane) -> Option<Position> {
        self.queues.get(lane)?.front().copied()
    }

    pub(crate) fn backlogs(&self) -> &BTreeMap<Bytes, KeyBacklog> {
        &self.backlogs
    }

    /// Returns the earliest start of a backlog whose key has no tracked record.
    pub(crate) fn first_starved(&self) -> Option<Position> {
        self.starved.first().map(|(from, _)| *from)
    }

    /// Returns whether to track a newly read record. If its key has a backlog or `max_tracked`
    /// records, the record joins the backlog instead.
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

    /// Inserts a record in order of position, but never before a head that is in flight.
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

    /// Refills the lanes from the reread `records` in `(after, to]`, up to `max_tracked` per key,
    /// and returns the newly tracked records. Every backlog ends at `read_position`.
    pub(crate) fn catch_up(
        &mut self,
        after: Position,
        records: impl IntoIterator<Item = (Position, Lane)>,
        to: Position,
        read_position: Position,
        max_tracked: usize,
    ) -> Vec<(Position, Lane)> {
        let to = to.min(read_position);
        let (mut admitted, mut full_keys) = (Vec::new(), BTreeSet::new());
        for (position, lane) in records {
            let Some(key) = &lane else { continue };
            let Some(backlog) = self.backlogs.get_mut(key) else { continue };
            // Records before the backlog are tracked or finished. A backlog that starts before this
            // page cannot be refilled from it.
            let is_next = backlog.from > after && position >= backlog.from && position <= to;
            if !is_next || full_keys.contains(key) {
                continue;
            }
            if self.queues.get(&lane).is_some_and(|queue| queue.len() >= max_tracked) {
                Self::advance_backlog(&mut self.starved, key, backlog, position);
                full_keys.insert(key.clone());
                continue;
            }
            backlog.count = backlog.count.saturating_sub(1);
            self.insert(&lane, position, false);
            admitted.push((position, lane));
        }
        for (key, backlog) in &mut self.backlogs {
            if backlog.from > after && backlog.from <= to && !full_keys.contains(key) {
                Self::advance_backlog(&mut self.starved, key, backlog, to.next());
            }
        }
        let starved = &mut self.starved;
        self.backlogs.retain(|key, backlog| {
            let keep = backlog.from <= read_position;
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

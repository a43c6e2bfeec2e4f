//! A keyspace's history: immutable events in chunks, from the compaction revision on.
//!
//! Compaction has two steps. *Logical* compaction is replicated: reads below the compaction
//! revision are rejected, and those events no longer count toward the quota. It is O(1), because
//! each revision stores the total bytes written before it. *Physical* compaction, or trimming, is
//! local to a member: it frees a few events at a time, and keeps those that a snapshot or a watcher
//! still needs.

use alloc::collections::VecDeque;
use alloc::sync::Arc;
use alloc::vec::Vec;

use synod_base::{Revision, Time};

use crate::Event;

/// The first revision that can have events. A new keyspace starts at revision 1, without events.
pub(crate) const FIRST_EVENT_REVISION: Revision = Revision::new(2);

/// Revisions per chunk. Kept small, so that freeing a chunk causes no long pause.
const CHUNK_REVISIONS: u64 = 256;

/// Memory overhead of an event, excluding its versions: the struct, its reference counts, its slot
/// in the chunk and its share of the [`RevisionEntry`].
const EVENT_OVERHEAD: u64 = 80;

/// Events of dense revisions, oldest first.
#[derive(Clone, Debug)]
pub(crate) struct EventHistory {
    chunks: VecDeque<HistoryChunk>,
    /// The oldest revision that still has all its events.
    floor: Revision,
    /// The revision that the next push writes.
    next: Revision,
    /// Total size of all events ever pushed. Only differences are meaningful.
    total_bytes: u64,
    /// Events at the front that belong to revisions below the floor.
    leftover_events: usize,
}

/// The events of an aligned run of [`CHUNK_REVISIONS`] revisions.
#[derive(Clone, Debug, Default)]
struct HistoryChunk {
    revisions: VecDeque<RevisionEntry>,
    events: VecDeque<Arc<Event>>,
    /// Number of events already removed from the front.
    popped: usize,
}

#[derive(Clone, Copy, Debug)]
struct RevisionEntry {
    /// The timestamp of the log entry.
    time: Time,
    /// Bytes of all events before this revision.
    total_before: u64,
    /// Index of the revision's first event in the chunk, counting popped events.
    start: u32,
}

impl EventHistory {
    /// Creates an empty history whose first revision will be `next`.
    pub(crate) fn new(next: Revision) -> Self {
        Self { chunks: VecDeque::new(), floor: next, next, total_bytes: 0, leftover_events: 0 }
    }

    /// Returns the bytes that an event adds to the history: its overhead, plus the superseded
    /// version, which only the history now holds.
    pub(crate) fn cost(event: &Event) -> u64 {
        let superseded = event.prev.as_ref().map_or(0, |prev| prev.weight());
        let tombstone = if event.kv.is_tombstone() { crate::event::VERSION_OVERHEAD } else { 0 };
        EVENT_OVERHEAD + superseded + tombstone
    }

    /// Returns the cost of an event that supersedes no version.
    pub(crate) const fn base_cost() -> u64 {
        EVENT_OVERHEAD
    }

    /// Appends the events of the next revision, draining `events`.
    pub(crate) fn push(&mut self, time: Time, events: &mut Vec<Arc<Event>>) {
        debug_assert!(!events.is_empty(), "a revision without a change");
        let chunk = match self.chunks.back_mut() {
            Some(chunk) if !self.next.get().is_multiple_of(CHUNK_REVISIONS) => chunk,
            full => {
                if let Some(full) = full {
                    full.events.shrink_to_fit();
                }
                self.chunks.push_back(HistoryChunk::starting_at(self.next));
                self.chunks.back_mut().expect("just pushed")
            }
        };
        let start = chunk.popped + chunk.events.len();
        let start = u32::try_from(start).expect("a chunk holds less than 4 Gi events");
        chunk.revisions.push_back(RevisionEntry { time, total_before: self.total_bytes, start });
        for event in events.drain(..) {
            self.total_bytes += Self::cost(&event);
            chunk.events.push_back(event);
        }
        self.next = self.next.next();
    }

    /// Returns the oldest revision that still has all its events.
    pub(crate) fn floor(&self) -> Revision {
        self.floor
    }

    /// Returns the revision that the next push writes.
    pub(crate) fn next(&self) -> Revision {
        self.next
    }

    /// Returns the size of the events at and after `revision`.
    pub(crate) fn bytes_from(&self, revision: Revision) -> u64 {
        self.total_bytes - self.total_before(revision)
    }

    /// Returns the size of the untrimmed events below `revision`.
    pub(crate) fn bytes_below(&self, revision: Revision) -> u64 {
        self.total_before(revision) - self.total_before(self.floor)
    }

    /// Returns the timestamp of `revision`.
    pub(crate) fn time(&self, revision: Revision) -> Option<Time> {
        self.locate(revision).map(|(chunk, offset)| chunk.revisions[offset].time)
    }

    /// Returns the events of `revision` in operation order. Empty outside `floor..next`.
    pub(crate) fn events(&self, revision: Revision) -> impl ExactSizeIterator<Item = &Arc<Event>> {
        static NONE: VecDeque<Arc<Event>> = VecDeque::new();
        match self.locate(revision) {
            Some((chunk, offset)) => {
                let start = chunk.revisions[offset].start as usize;
                let end = chunk.revisions.get(offset + 1).map(|record| record.start as usize);
                let end = end.unwrap_or(chunk.popped + chunk.events.len());
                chunk.events.range(start - chunk.popped..end - chunk.popped)
            }
            None => NONE.range(..),
        }
    }

    /// Removes the oldest event if it is below `limit`. The floor rises before a revision's first
    /// event is removed, so readers never see a partial revision.
    pub(crate) fn pop_below(&mut self, limit: Revision) -> Option<Arc<Event>> {
        if self.leftover_events == 0 {
            if self.floor >= limit.min(self.next) {
                return None;
            }
            let leftover = self.events(self.floor).len();
            self.leftover_events = leftover;
            let chunk = self.chunks.front_mut().expect("a revision below next is in a chunk");
            chunk.revisions.pop_front();
            self.floor = self.floor.next();
        }
        let chunk = self.chunks.front_mut().expect("leftover events are in the first chunk");
        let event = chunk.events.pop_front().expect("leftover is nonzero");
        chunk.popped += 1;
        self.leftover_events -= 1;
        if chunk.revisions.is_empty() && self.leftover_events == 0 {
            self.chunks.pop_front();
        }
        Some(event)
    }

    fn total_before(&self, revision: Revision) -> u64 {
        match self.locate(revision) {
            Some((chunk, offset)) => chunk.revisions[offset].total_before,
            // Clamp revisions outside `floor..next`.
            None if revision < self.floor => self.total_before(self.floor),
            None => self.total_bytes,
        }
    }

    fn locate(&self, revision: Revision) -> Option<(&HistoryChunk, usize)> {
        if revision < self.floor || revision >= self.next {
            return None;
        }
        let chunk_of = |revision: Revision| revision.get() / CHUNK_REVISIONS;
        // If the first chunk holds only leftover events, it ends below the floor.
        let first = if self.leftover_events > 0 { self.floor.get() - 1 } else { self.floor.get() };
        let chunk_index = chunk_of(revision) - first / CHUNK_REVISIONS;
        let chunk = self.chunks.get(usize::try_from(chunk_index).ok()?)?;
        let chunk_start = self.floor.get().max(chunk_of(revision) * CHUNK_REVISIONS);
        let offset = usize::try_from(revision.get() - chunk_start).ok()?;
        debug_assert!(offset < chunk.revisions.len(), "revision {revision} is in its chunk");
        Some((chunk, offset))
    }
}

impl HistoryChunk {
    /// Allocates a chunk for the revisions from `revision` to the next chunk boundary.
    fn starting_at(revision: Revision) -> Self {
        let revisions = CHUNK_REVISIONS - revision.get() % CHUNK_REVISIONS;
        let capacity = usize::try_from(revisions).expect("a chunk is small");
        Self {
            revisions: VecDeque::with_capacity(capacity),
            events: VecDeque::with_capacity(capacity),
            popped: 0,
        }
    }
}

#[cfg(test)]
mod tests {
    use synod_base::LogIndex;

    use super::*;
    use crate::KeyValue;

    fn event(revision: u64, nth: u64) -> Arc<Event> {
        let kv = KeyValue {
            key: alloc::format!("{revision}/{nth}").into(),
            value: "v".into(),
            create_revision: Revision::new(revision),
            mod_revision: Revision::new(revision),
            version: 1,
            lease: None,
        };
        Arc::new(Event { index: LogIndex::new(revision), kv: kv.into(), prev: None })
    }

    /// Pops events one at a time, across chunk boundaries and within revisions, while pushing
    /// others.
    #[test]
    fn pop_leaves_remaining_revisions_intact() {
        let mut history = EventHistory::new(FIRST_EVENT_REVISION);
        let mut model: VecDeque<(u64, Vec<Arc<Event>>)> = VecDeque::new();
        let limit = Revision::new(u64::MAX);
        for revision in 2..4 * CHUNK_REVISIONS {
            // Many events at the ends of chunks, else one.
            let count = if revision % CHUNK_REVISIONS >= CHUNK_REVISIONS - 2 { 5 } else { 1 };
            let mut events: Vec<_> = (0..count).map(|nth| event(revision, nth)).collect();
            model.push_back((revision, events.clone()));
            history.push(Time::from_nanos(revision), &mut events);
            // Once the history is longer than a chunk, pop as many events as were pushed.
            let pops = if revision > CHUNK_REVISIONS + 9 { count } else { 0 };
            for _ in 0..pops {
                let popped = history.pop_below(limit).expect("not empty");
                let front = &mut model.front_mut().expect("not empty").1;
                assert_eq!(popped, front.remove(0));
                if front.is_empty() {
                    model.pop_front();
                }
                assert_matches_model(&history, &model);
            }
        }
        while history.pop_below(limit).is_some() {}
        assert_eq!(history.floor(), history.next());
        assert!(history.chunks.is_empty());
    }

    fn assert_matches_model(history: &EventHistory, model: &VecDeque<(u64, Vec<Arc<Event>>)>) {
        let complete = model.iter().filter(|(revision, _)| *revision >= history.floor().get());
        let mut bytes = 0;
        for (revision, events) in complete {
            let revision = Revision::new(*revision);
            assert!(history.events(revision).eq(events.iter()), "revision {revision}");
            assert_eq!(history.time(revision), Some(Time::from_nanos(revision.get())));
            bytes += EVENT_OVERHEAD * events.len() as u64;
        }
        assert_eq!(history.bytes_from(history.floor()), bytes);
    }
}

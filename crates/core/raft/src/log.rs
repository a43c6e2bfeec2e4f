//! The in-memory part of the log.
//!
//! It starts after its *base*, the position of the last dropped entry. An entry is dropped once it
//! is applied and durable, and either a snapshot covers it or no other member needs it. Truncation
//! never reaches the base.

use alloc::collections::VecDeque;
use alloc::vec::Vec;

use synod_base::{LogIndex, LogPosition};

use crate::LogEntry;

/// The buffer never shrinks below this many entries.
const CAPACITY_MIN: usize = 16 << 10;

/// Consecutive entries that follow `base`.
#[derive(Debug)]
pub(crate) struct MemoryLog {
    base: LogPosition,
    entries: VecDeque<LogEntry>,
    bytes: usize,
}

impl MemoryLog {
    /// Creates a log from restored entries.
    ///
    /// # Panics
    /// Panics on a gap or a decreasing term, which means that recovery lost data.
    pub(crate) fn new(base: LogPosition, entries: Vec<LogEntry>) -> Self {
        let mut log = Self { base, entries: VecDeque::new(), bytes: 0 };
        for entry in entries {
            log.push(entry);
        }
        log
    }

    /// Returns the position before the first entry in memory.
    pub(crate) const fn base(&self) -> LogPosition {
        self.base
    }

    /// Returns the position of the last entry.
    pub(crate) fn last(&self) -> LogPosition {
        self.entries.back().map_or(self.base, |entry| entry.position)
    }

    /// Returns the entry at `index` if it is in memory.
    pub(crate) fn entry(&self, index: LogIndex) -> Option<&LogEntry> {
        let offset = index.get().checked_sub(self.base.index.get() + 1)?;
        self.entries.get(usize::try_from(offset).ok()?)
    }

    /// Returns the position at `index` if it is in memory or is the base.
    pub(crate) fn position_of(&self, index: LogIndex) -> Option<LogPosition> {
        if index == self.base.index {
            return Some(self.base);
        }
        self.entry(index).map(|entry| entry.position)
    }

    /// Appends an entry.
    ///
    /// # Panics
    /// Panics if the entry does not follow the last one.
    pub(crate) fn push(&mut self, entry: LogEntry) {
        let last = self.last();
        assert!(
            entry.index() == last.index.next(),
            "gap in the log: {} follows {last}",
            entry.position
        );
        assert!(entry.term() >= last.term, "term decreases: {} follows {last}", entry.position);
        self.bytes += entry.payload.size();
        self.entries.push_back(entry);
    }

    /// Removes all entries from this index on.
    pub(crate) fn truncate_from(&mut self, index: LogIndex) {
        assert!(index > self.base.index, "cannot truncate compacted entries");
        while self.entries.back().is_some_and(|entry| entry.index() >= index) {
            let entry = self.entries.pop_back().expect("there is a last entry");
            self.bytes -= entry.payload.size();
        }
    }

    /// Drops all entries and continues after a snapshot at `base`.
    pub(crate) fn reset(&mut self, base: LogPosition) {
        *self = Self { base, entries: VecDeque::new(), bytes: 0 };
    }

    /// Drops the oldest entries, up to `index`, while the log exceeds `bytes_max`.
    pub(crate) fn compact(&mut self, index: LogIndex, bytes_max: usize) {
        while self.bytes > bytes_max
            && self.entries.front().is_some_and(|entry| entry.index() <= index)
        {
            self.drop_first();
        }
        self.shrink();
    }

    /// Frees unused capacity. The log is longest at startup and would otherwise keep that memory
    /// forever.
    fn shrink(&mut self) {
        let needed = self.entries.len().max(CAPACITY_MIN);
        if self.entries.capacity() > 4 * needed {
            self.entries.shrink_to(2 * needed);
        }
    }

    /// Clones the entries in `from..=until`, limited to `bytes_max` but at least one. Returns them
    /// with their size in bytes.
    pub(crate) fn copy(
        &self,
        from: LogIndex,
        until: LogIndex,
        bytes_max: usize,
    ) -> (Vec<LogEntry>, usize) {
        let mut bytes = 0;
        let mut count = 0;
        for entry in self.iter_from(from) {
            let size = entry.payload.size();
            if entry.index() > until || (count > 0 && bytes + size > bytes_max) {
                break;
            }
            bytes += size;
            count += 1;
        }
        (self.iter_from(from).take(count).cloned().collect(), bytes)
    }

    pub(crate) fn iter_from(&self, from: LogIndex) -> impl Iterator<Item = &LogEntry> {
        let skipped = from.get().saturating_sub(self.base.index.get() + 1);
        let skipped = usize::try_from(skipped).unwrap_or(usize::MAX).min(self.entries.len());
        self.entries.range(skipped..)
    }

    /// Returns the index of the last entry whose index and term do not exceed those of `position`.
    /// If no such position is in memory, returns an unverified index before the base.
    pub(crate) fn last_possible_match(&self, position: LogPosition) -> LogIndex {
        if position.index < self.base.index {
            return position.index;
        }
        // Terms never decrease along the log, so the candidates form a prefix.
        let count = self.entries.partition_point(|entry| {
            entry.index() <= position.index && entry.term() <= position.term
        });
        match count.checked_sub(1).map(|offset| self.entries[offset].index()) {
            Some(index) => index,
            None if self.base.term <= position.term => self.base.index,
            None => LogIndex::new(self.base.index.get().saturating_sub(1)),
        }
    }

    fn drop_first(&mut self) {
        let entry = self.entries.pop_front().expect("there is a first entry");
        self.bytes -= entry.payload.size();
        self.base = entry.position;
    }
}

#[cfg(test)]
mod tests {
    use alloc::vec::Vec;

    use synod_base::Term;

    use super::*;
    use crate::EntryPayload;

    fn pos(term: u64, index: u64) -> LogPosition {
        LogPosition::new(Term::new(term), LogIndex::new(index))
    }

    fn log(terms: &[u64]) -> MemoryLog {
        let entry = |(offset, term): (usize, &u64)| LogEntry {
            position: pos(*term, offset as u64 + 1),
            payload: EntryPayload::Noop,
        };
        MemoryLog::new(LogPosition::ZERO, terms.iter().enumerate().map(entry).collect::<Vec<_>>())
    }

    #[test]
    fn compaction_keeps_base_position() {
        let mut log = log(&[1, 1, 2, 3]);
        log.compact(LogIndex::new(3), 0);
        assert_eq!(log.base(), pos(2, 3));
        assert_eq!(log.position_of(LogIndex::new(3)), Some(pos(2, 3)));
        assert_eq!(log.position_of(LogIndex::new(2)), None);
        assert_eq!(log.entry(LogIndex::new(3)), None);
        assert_eq!(log.last(), pos(3, 4));
        assert_eq!(log.bytes, EntryPayload::Noop.size());
    }

    #[test]
    fn match_search_skips_whole_terms() {
        let log = log(&[1, 1, 2, 2, 4, 4]);
        assert_eq!(log.last_possible_match(pos(3, 6)), LogIndex::new(4));
        assert_eq!(log.last_possible_match(pos(4, 5)), LogIndex::new(5));
        assert_eq!(log.last_possible_match(pos(9, 99)), LogIndex::new(6));
        assert_eq!(log.last_possible_match(LogPosition::ZERO), LogIndex::ZERO);
    }

    #[test]
    fn match_search_can_end_before_base() {
        let mut log = log(&[1, 2, 3, 3]);
        log.compact(LogIndex::new(3), 0);
        assert_eq!(log.last_possible_match(pos(2, 2)), LogIndex::new(2));
        assert_eq!(log.last_possible_match(pos(2, 4)), LogIndex::new(2));
        assert_eq!(log.last_possible_match(pos(3, 3)), LogIndex::new(3));
    }

    #[test]
    fn copies_are_bounded_but_never_empty() {
        let log = log(&[1, 1, 1, 1]);
        let size = EntryPayload::Noop.size();
        let all = LogIndex::new(9);
        assert_eq!(log.copy(LogIndex::new(2), all, 0).0.len(), 1);
        assert_eq!(log.copy(LogIndex::new(2), all, 2 * size).0.len(), 2);
        assert_eq!(log.copy(LogIndex::new(2), LogIndex::new(3), 9 * size).0.len(), 2);
        assert_eq!(log.copy(LogIndex::new(5), all, 9 * size), (Vec::new(), 0));
    }

    #[test]
    fn compaction_frees_capacity() {
        let mut log = log(&[1; 200_000]);
        log.compact(LogIndex::new(199_990), 0);
        assert_eq!(log.iter_from(LogIndex::ZERO).count(), 10);
        assert!(log.entries.capacity() <= 4 * CAPACITY_MIN, "{}", log.entries.capacity());
    }

    #[test]
    #[should_panic(expected = "follows")]
    fn panics_on_gap() {
        let entry = LogEntry { position: pos(1, 2), payload: EntryPayload::Noop };
        let _ = MemoryLog::new(LogPosition::ZERO, Vec::from([entry]));
    }
}

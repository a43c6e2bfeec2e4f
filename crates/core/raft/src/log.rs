//! The part of the log that is in memory.
//!
//! It begins behind a *front*: a position whose term is still known although its entry is gone,
//! because it is applied and durable, and a snapshot covers it or nobody else needs it. Truncation
//! never reaches back to it.

use alloc::collections::VecDeque;
use alloc::vec::Vec;

use synod_base::{LogIndex, LogPosition};

use crate::LogEntry;

/// Entries for which there is always room once there was.
const CAPACITY_MIN: usize = 16 << 10;

/// Entries without gaps behind a known position.
#[derive(Debug)]
pub(crate) struct MemoryLog {
    base: LogPosition,
    entries: VecDeque<LogEntry>,
    bytes: usize,
}

impl MemoryLog {
    /// A log of these entries.
    ///
    /// # Panics
    /// When there is a gap, or a term that falls: whoever restored the log has lost something.
    pub(crate) fn new(base: LogPosition, entries: Vec<LogEntry>) -> Self {
        let mut log = Self { base, entries: VecDeque::new(), bytes: 0 };
        for entry in entries {
            log.push(entry);
        }
        log
    }

    /// The position before the first entry in memory.
    pub(crate) const fn base(&self) -> LogPosition {
        self.base
    }

    /// The position of the last entry.
    pub(crate) fn last(&self) -> LogPosition {
        self.entries.back().map_or(self.base, |entry| entry.position)
    }

    /// An entry that is in memory.
    pub(crate) fn entry(&self, index: LogIndex) -> Option<&LogEntry> {
        let offset = index.get().checked_sub(self.base.index.get() + 1)?;
        self.entries.get(usize::try_from(offset).ok()?)
    }

    /// The position at an index, if it is known.
    pub(crate) fn position_of(&self, index: LogIndex) -> Option<LogPosition> {
        if index == self.base.index {
            return Some(self.base);
        }
        self.entry(index).map(|entry| entry.position)
    }

    /// Appends an entry.
    ///
    /// # Panics
    /// When it does not follow the last.
    pub(crate) fn push(&mut self, entry: LogEntry) {
        let last = self.last();
        assert!(entry.index() == last.index.next(), "{} follows {last}", entry.position);
        assert!(entry.term() >= last.term, "terms never fall: {} behind {last}", entry.position);
        self.bytes += entry.payload.size();
        self.entries.push_back(entry);
    }

    /// Removes all entries from this index on.
    pub(crate) fn truncate_from(&mut self, index: LogIndex) {
        assert!(index > self.base.index, "what is dropped from memory is committed");
        while self.entries.back().is_some_and(|entry| entry.index() >= index) {
            let entry = self.entries.pop_back().expect("there is a last entry");
            self.bytes -= entry.payload.size();
        }
    }

    /// Forgets everything and goes on behind a snapshot.
    pub(crate) fn reset(&mut self, base: LogPosition) {
        *self = Self { base, entries: VecDeque::new(), bytes: 0 };
    }

    /// Drops the oldest entries up to this index while there are more bytes than these.
    pub(crate) fn compact(&mut self, index: LogIndex, bytes_max: usize) {
        while self.bytes > bytes_max
            && self.entries.front().is_some_and(|entry| entry.index() <= index)
        {
            self.drop_first();
        }
        self.shrink();
    }

    /// After a start the log is as long as it will ever be. Its room would stay taken for good.
    fn shrink(&mut self) {
        let needed = self.entries.len().max(CAPACITY_MIN);
        if self.entries.capacity() > 4 * needed {
            self.entries.shrink_to(2 * needed);
        }
    }

    /// Copies entries from `from` to `until`, both inclusive, up to these bytes but at least one.
    /// Returns them and their bytes.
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

    /// The largest index at or before the given position whose entry's term is not above the
    /// position's. Where memory ends before one is found, the index lies before the front and
    /// nothing is known about it.
    pub(crate) fn last_possible_match(&self, position: LogPosition) -> LogIndex {
        if position.index < self.base.index {
            return position.index;
        }
        // Terms never fall along the log, so those not above come first.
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

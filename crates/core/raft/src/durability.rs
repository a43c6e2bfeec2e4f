//! Tracks which state is durable and which disk writes are pending.
//!
//! All persistent changes between two flushes go into one [`PersistRequest`] with one ticket. A
//! message that depends on them carries that ticket, so it must be known before the request is
//! built: it is always the next ticket.
//!
//! Completions refer to tickets, never to positions. A position can be written, truncated and
//! rewritten with other bytes, and a late completion of the first write proves nothing about the
//! last. An entry is durable once no pending write touches its index or an earlier one.

use alloc::collections::VecDeque;
use alloc::vec::Vec;

use synod_base::{HardState, LogIndex, Ticket};

use crate::PersistRequest;
use crate::log::MemoryLog;

#[derive(Debug)]
struct PendingWrite {
    ticket: Ticket,
    /// The first index that the write changes.
    from: LogIndex,
}

/// Sentinel for a write that touches no entries.
const NO_INDEX: LogIndex = LogIndex::new(u64::MAX);

/// Tracks pending writes and the changes since the last flush.
#[derive(Debug)]
pub(crate) struct DurabilityTracker {
    next_ticket: Ticket,
    /// The latest durable ticket.
    durable_ticket: Ticket,
    /// The ticket of the latest change to the term or vote.
    hard_state_ticket: Ticket,
    writes: VecDeque<PendingWrite>,
    /// The last log index submitted to the disk.
    last_submitted: LogIndex,
    is_hard_state_dirty: bool,
    is_newly_repaired: bool,
    is_reset: bool,
    /// The first index to be written.
    dirty_from: LogIndex,
}

impl DurabilityTracker {
    /// Creates a tracker for a log that is durable up to `last`.
    pub(crate) fn new(last: LogIndex) -> Self {
        Self {
            next_ticket: Ticket::new(1),
            durable_ticket: Ticket::ZERO,
            hard_state_ticket: Ticket::ZERO,
            writes: VecDeque::new(),
            last_submitted: last,
            is_hard_state_dirty: false,
            is_newly_repaired: false,
            is_reset: false,
            dirty_from: NO_INDEX,
        }
    }

    pub(crate) const fn on_hard_state_changed(&mut self) {
        self.is_hard_state_dirty = true;
        self.hard_state_ticket = self.next_ticket;
    }

    /// Records that the log again holds all entries that it had lost to disk corruption.
    pub(crate) const fn on_repaired(&mut self) {
        self.is_newly_repaired = true;
    }

    /// Records that the log changed at and after `from`.
    pub(crate) fn on_entries_changed(&mut self, from: LogIndex) {
        self.dirty_from = self.dirty_from.min(from);
    }

    /// Records that the log was cleared and continues after the index `snapshot`.
    pub(crate) const fn on_reset(&mut self, snapshot: LogIndex) {
        self.is_reset = true;
        self.dirty_from = snapshot.next();
    }

    /// Returns the ticket that must be durable before any message is sent in the current term.
    pub(crate) fn term_ticket(&self) -> Option<Ticket> {
        (self.hard_state_ticket > self.durable_ticket).then_some(self.hard_state_ticket)
    }

    /// Returns the ticket that makes the entry at `index` durable, or `None` if it already is.
    pub(crate) fn entry_ticket(&self, index: LogIndex) -> Option<Ticket> {
        if self.is_reset || self.dirty_from <= index {
            return Some(self.next_ticket);
        }
        self.writes.iter().rev().find(|write| write.from <= index).map(|write| write.ticket)
    }

    /// Returns the last durable index of a log that ends at `last`.
    pub(crate) fn durable(&self, last: LogIndex) -> LogIndex {
        let mut from = if self.is_reset { LogIndex::ZERO } else { self.dirty_from };
        for write in &self.writes {
            from = from.min(write.from);
        }
        last.min(LogIndex::new(from.get().saturating_sub(1)))
    }

    /// Marks all writes up to `ticket` as durable.
    ///
    /// # Panics
    /// Panics if the ticket was never issued.
    pub(crate) fn on_durable(&mut self, ticket: Ticket) {
        assert!(ticket < self.next_ticket, "durable ticket was never issued");
        self.durable_ticket = self.durable_ticket.max(ticket);
        while self.writes.front().is_some_and(|write| write.ticket <= ticket) {
            self.writes.pop_front();
        }
    }

    /// Returns the changes since the last call, if any.
    pub(crate) fn take_persist(
        &mut self,
        hard_state: HardState,
        log: &MemoryLog,
    ) -> Option<PersistRequest> {
        let has_entries = self.dirty_from != NO_INDEX;
        if !(has_entries || self.is_hard_state_dirty || self.is_newly_repaired) {
            return None;
        }
        let truncates = has_entries && (self.is_reset || self.dirty_from <= self.last_submitted);
        let last_kept = LogIndex::new(self.dirty_from.get().saturating_sub(1));
        let persist = PersistRequest {
            ticket: self.next_ticket,
            hard_state: self.is_hard_state_dirty.then_some(hard_state),
            truncate_to: truncates.then(|| {
                log.position_of(last_kept).expect("truncation never precedes the log base")
            }),
            entries: if has_entries {
                log.iter_from(self.dirty_from).cloned().collect()
            } else {
                Vec::new()
            },
            is_repaired: self.is_newly_repaired,
        };
        if has_entries {
            let from = if self.is_reset { LogIndex::ZERO } else { self.dirty_from };
            self.writes.push_back(PendingWrite { ticket: self.next_ticket, from });
            self.last_submitted = log.last().index;
        }
        self.next_ticket = self.next_ticket.next();
        self.is_hard_state_dirty = false;
        self.is_newly_repaired = false;
        self.is_reset = false;
        self.dirty_from = NO_INDEX;
        Some(persist)
    }
}

#[cfg(test)]
mod tests {
    use synod_base::{LogPosition, Term};

    use super::*;
    use crate::{EntryPayload, LogEntry};

    fn entry(term: u64, index: u64) -> LogEntry {
        let position = LogPosition::new(Term::new(term), LogIndex::new(index));
        LogEntry { position, payload: EntryPayload::Noop }
    }

    fn append(durability: &mut DurabilityTracker, log: &mut MemoryLog, entry: LogEntry) -> Ticket {
        durability.on_entries_changed(entry.index());
        log.push(entry);
        durability.take_persist(HardState::default(), log).expect("entries are new").ticket
    }

    #[test]
    fn late_completion_does_not_cover_rewritten_entries() {
        let mut log = MemoryLog::new(LogPosition::ZERO, Vec::new());
        let mut durability = DurabilityTracker::new(LogIndex::ZERO);
        let first = append(&mut durability, &mut log, entry(1, 1));
        log.truncate_from(LogIndex::new(1));
        let second = append(&mut durability, &mut log, entry(2, 1));
        durability.on_durable(first);
        assert_eq!(durability.durable(log.last().index), LogIndex::ZERO);
        assert_eq!(durability.entry_ticket(LogIndex::new(1)), Some(second));
        durability.on_durable(second);
        assert_eq!(durability.durable(log.last().index), LogIndex::new(1));
        assert_eq!(durability.entry_ticket(LogIndex::new(1)), None);
    }

    #[test]
    fn persists_truncation_only_of_submitted_entries() {
        let mut log = MemoryLog::new(LogPosition::ZERO, Vec::new());
        let mut durability = DurabilityTracker::new(LogIndex::ZERO);
        append(&mut durability, &mut log, entry(1, 1));
        log.push(entry(1, 2));
        durability.on_entries_changed(LogIndex::new(2));
        log.truncate_from(LogIndex::new(2));
        log.push(entry(2, 2));
        let persist = durability.take_persist(HardState::default(), &log).expect("new entries");
        assert_eq!((persist.truncate_to, persist.entries.len()), (None, 1));
        log.truncate_from(LogIndex::new(2));
        log.push(entry(3, 2));
        durability.on_entries_changed(LogIndex::new(2));
        let persist = durability.take_persist(HardState::default(), &log).expect("new entries");
        assert_eq!(persist.truncate_to, log.position_of(LogIndex::new(1)));
    }

    #[test]
    fn persists_only_after_a_change() {
        let log = MemoryLog::new(LogPosition::ZERO, Vec::new());
        let mut durability = DurabilityTracker::new(LogIndex::ZERO);
        assert_eq!(durability.take_persist(HardState::default(), &log), None);
        durability.on_hard_state_changed();
        assert_eq!(durability.term_ticket(), Some(Ticket::new(1)));
        let persist = durability.take_persist(HardState::default(), &log).expect("a new term");
        assert_eq!(persist.ticket, Ticket::new(1));
        durability.on_durable(Ticket::new(1));
        assert_eq!(durability.term_ticket(), None);
    }

    #[test]
    fn completes_two_overlapping_resets() {
        let mut log = MemoryLog::new(LogPosition::ZERO, Vec::new());
        let mut durability = DurabilityTracker::new(LogIndex::ZERO);
        let reset = |durability: &mut DurabilityTracker, log: &mut MemoryLog, index| {
            log.reset(LogPosition::new(Term::new(1), LogIndex::new(index)));
            durability.on_reset(LogIndex::new(index));
            durability.take_persist(HardState::default(), log).expect("the log was reset").ticket
        };
        let first = reset(&mut durability, &mut log, 5);
        let second = reset(&mut durability, &mut log, 9);
        assert_eq!(durability.entry_ticket(LogIndex::new(9)), Some(second));
        durability.on_durable(first);
        assert_eq!(durability.durable(log.last().index), LogIndex::ZERO);
        durability.on_durable(second);
        assert_eq!(durability.durable(log.last().index), LogIndex::new(9));
    }
}

//! What the disk has kept, and what waits for it.
//!
//! Everything that changes durably between two flushes leaves as one [`PersistRequest`] with one ticket.
//! A message that relies on it carries that ticket; so the ticket must be known before the
//! `PersistRequest` is made: it is always the next.
//!
//! Completions name tickets, never positions. The same position can be written, truncated and
//! written again with other bytes; a late completion of the first write says nothing about the
//! last. An entry is durable when no write that touched its index or one before it is under way.

use alloc::collections::VecDeque;
use alloc::vec::Vec;

use synod_base::{HardState, LogIndex, Ticket};

use crate::PersistRequest;
use crate::log::MemoryLog;

/// A write under way.
#[derive(Debug)]
struct PendingWrite {
    ticket: Ticket,
    /// The first index that it changes.
    from: LogIndex,
}

/// No index: the write touches no entries.
const NO_INDEX: LogIndex = LogIndex::new(u64::MAX);

/// Tickets, and the changes since the last flush.
#[derive(Debug)]
pub(crate) struct DurabilityTracker {
    /// The ticket of the next `PersistRequest`.
    next_ticket: Ticket,
    /// The newest durable one.
    durable_ticket: Ticket,
    /// The one of the newest term or vote.
    hard_state_ticket: Ticket,
    writes: VecDeque<PendingWrite>,
    /// The last index that the disk has been told of.
    last_submitted: LogIndex,
    is_hard_state_dirty: bool,
    is_newly_repaired: bool,
    is_reset: bool,
    /// The first index to be written.
    dirty_from: LogIndex,
}

impl DurabilityTracker {
    /// Everything in the log so far is durable.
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

    /// Term or vote changed.
    pub(crate) const fn on_hard_state_changed(&mut self) {
        self.is_hard_state_dirty = true;
        self.hard_state_ticket = self.next_ticket;
    }

    /// The claim on unknown entries is settled.
    pub(crate) const fn on_repaired(&mut self) {
        self.is_newly_repaired = true;
    }

    /// The log changed from this index on.
    pub(crate) fn on_entries_changed(&mut self, from: LogIndex) {
        self.dirty_from = self.dirty_from.min(from);
    }

    /// The log restarted behind a snapshot at this index.
    pub(crate) const fn on_reset(&mut self, snapshot: LogIndex) {
        self.is_reset = true;
        self.dirty_from = snapshot.next();
    }

    /// What must be durable before anything is said in the present term.
    pub(crate) fn term_ticket(&self) -> Option<Ticket> {
        (self.hard_state_ticket > self.durable_ticket).then_some(self.hard_state_ticket)
    }

    /// What must be durable before the entry at this index is.
    pub(crate) fn entry_ticket(&self, index: LogIndex) -> Option<Ticket> {
        if self.is_reset || self.dirty_from <= index {
            return Some(self.next_ticket);
        }
        self.writes.iter().rev().find(|write| write.from <= index).map(|write| write.ticket)
    }

    /// The last index up to which a log that ends at `last` is durable.
    pub(crate) fn durable(&self, last: LogIndex) -> LogIndex {
        let mut from = if self.is_reset { LogIndex::ZERO } else { self.dirty_from };
        for write in &self.writes {
            from = from.min(write.from);
        }
        last.min(LogIndex::new(from.get().saturating_sub(1)))
    }

    /// These, and all before, are durable.
    ///
    /// # Panics
    /// When the ticket was never given out.
    pub(crate) fn on_durable(&mut self, ticket: Ticket) {
        assert!(ticket < self.next_ticket, "only a persist that was asked for completes");
        self.durable_ticket = self.durable_ticket.max(ticket);
        while self.writes.front().is_some_and(|write| write.ticket <= ticket) {
            self.writes.pop_front();
        }
    }

    /// The changes since the last time, if any.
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
        let before = LogIndex::new(self.dirty_from.get().saturating_sub(1));
        let persist = PersistRequest {
            ticket: self.next_ticket,
            hard_state: self.is_hard_state_dirty.then_some(hard_state),
            truncate_to: truncates
                .then(|| log.position_of(before).expect("a cut is at or behind the front")),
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
            durability.take_persist(HardState::default(), log).expect("the log restarts").ticket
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

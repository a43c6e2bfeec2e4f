//! Passes committed entries to the state machine.
//!
//! Entries must be both committed *and* locally durable. Consensus does not require the latter, but
//! it keeps the state from running ahead of the member's own log.

use alloc::collections::VecDeque;
use alloc::vec::Vec;

use synod_base::{LogIndex, mark};

use crate::log::MemoryLog;
use crate::{LogEntry, RaftOptions};

/// Tracks the applied index and the batches in flight to the state machine.
#[derive(Debug)]
pub(crate) struct ApplyWindow {
    applied: LogIndex,
    sent: LogIndex,
    /// The last index and byte size of each batch in flight.
    batches: VecDeque<(LogIndex, usize)>,
    bytes: usize,
}

impl ApplyWindow {
    pub(crate) const fn new(applied: LogIndex) -> Self {
        Self { applied, sent: applied, batches: VecDeque::new(), bytes: 0 }
    }

    pub(crate) const fn applied(&self) -> LogIndex {
        self.applied
    }

    /// Resets to a snapshot at `index`, which supersedes all batches in flight.
    pub(crate) fn on_snapshot(&mut self, index: LogIndex) {
        *self = Self::new(index);
    }

    /// Returns whether the applied index advanced. It does not if a snapshot has superseded the
    /// entries.
    #[must_use]
    pub(crate) fn on_applied(&mut self, index: LogIndex) -> bool {
        assert!(index <= self.sent, "applied index must not exceed the last entry sent");
        if index <= self.applied {
            mark!(RaftAppliedBeforeSnapshot);
            return false;
        }
        self.applied = index;
        while self.batches.front().is_some_and(|(last, _)| *last <= index) {
            let (_, bytes) = self.batches.pop_front().expect("there is a first batch");
            self.bytes -= bytes;
        }
        true
    }

    /// Returns the next entries up to `until`, unless too many bytes are in flight.
    pub(crate) fn next_batch(
        &mut self,
        until: LogIndex,
        log: &MemoryLog,
        options: &RaftOptions,
    ) -> Option<Vec<LogEntry>> {
        if self.sent >= until {
            return None;
        }
        let free_bytes = options.apply_bytes_max.saturating_sub(self.bytes);
        let next = log.entry(self.sent.next());
        let next = next.expect("entries not applied yet are in memory");
        if next.payload.size() > free_bytes && !self.batches.is_empty() {
            mark!(RaftApplyHeldBack);
            return None;
        }
        let (entries, bytes) = log.copy(self.sent.next(), until, free_bytes);
        self.sent = entries.last().expect("a copy is never empty").index();
        self.batches.push_back((self.sent, bytes));
        self.bytes += bytes;
        Some(entries)
    }
}

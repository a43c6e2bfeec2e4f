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
    last_sent: LogIndex,
    /// The last index and byte size of each batch in flight.
    batches: VecDeque<(LogIndex, usize)>,
    bytes_in_flight: usize,
}

impl ApplyWindow {
    pub(crate) const fn new(applied: LogIndex) -> Self {
        Self { applied, last_sent: applied, batches: VecDeque::new(), bytes_in_flight: 0 }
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
        assert!(index <= self.last_sent, "applied index must not exceed the last entry sent");
        if index <= self.applied {
            mark!(RaftAppliedBeforeSnapshot);
            return false;
        }
        self.applied = index;
        while self.batches.front().is_some_and(|(last, _)| *last <= index) {
            let (_, bytes) = self.batches.pop_front().expect("there is a first batch");
            self.bytes_in_flight -= bytes;
        }
        true
    }

    /// Returns the next entries up to `last_index`, unless too many bytes are in flight.
    pub(crate) fn next_batch(
        &mut self,
        last_index: LogIndex,
        log: &MemoryLog,
        options: &RaftOptions,
    ) -> Option<Vec<LogEntry>> {
        if self.last_sent >= last_index {
            return None;
        }
        let free_bytes = options.apply_bytes_max.saturating_sub(self.bytes_in_flight);
        let next = log.entry(self.last_sent.next());
        let next = next.expect("entries not applied yet are in memory");
        if next.payload.size() > free_bytes && !self.batches.is_empty() {
            mark!(RaftApplyHeldBack);
            return None;
        }
        let (entries, bytes) = log.copy(self.last_sent.next(), last_index, free_bytes);
        self.last_sent = entries.last().expect("a copy is never empty").index();
        self.batches.push_back((self.last_sent, bytes));
        self.bytes_in_flight += bytes;
        Some(entries)
    }
}

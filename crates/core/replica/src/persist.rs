//! Writes Raft's persist requests to the write-ahead log.
//!
//! Raft numbers its [`PersistRequest`]s with its own tickets, while the log groups them into
//! batches with disk tickets. A message that waits for a Raft ticket must wait for the
//! corresponding batch.

use alloc::collections::VecDeque;
use alloc::vec::Vec;

use synod_base::{Encode, LogPosition, Ticket, mark};
use synod_raft::PersistRequest;
use synod_wal::WalRecord;

use crate::output::ReplicaMachine;

/// Tracks the persist requests that are not yet reported to Raft as durable.
#[derive(Debug, Default)]
pub(crate) struct PersistQueue {
    /// Pairs of Raft ticket and log batch, both ascending.
    queue: VecDeque<(Ticket, Ticket)>,
    /// The latest batch that contains a Raft record.
    last_batch: Ticket,
    /// Batches up to this one are durable.
    durable_batch: Ticket,
    /// A reusable buffer for encoding entries.
    scratch: Vec<u8>,
}

impl PersistQueue {
    /// Appends a request to the log. Returns the latest durable Raft ticket if it has advanced.
    pub(crate) fn append(
        &mut self,
        machine: &mut ReplicaMachine,
        persist: PersistRequest,
    ) -> Option<Ticket> {
        let PersistRequest { ticket, hard_state, truncate_to, entries, is_repaired } = persist;
        machine.commit_log(machine.applied());
        if let Some(state) = hard_state {
            self.last_batch = machine.append(WalRecord::HardState(state));
        }
        if let Some(truncate_to) = truncate_to {
            self.last_batch = machine.append(WalRecord::Last(truncate_to));
        }
        for entry in &entries {
            self.scratch.clear();
            entry.payload.encode(&mut self.scratch);
            let LogPosition { index, term } = entry.position;
            self.last_batch =
                machine.append(WalRecord::Entry { index, term, payload: &self.scratch });
        }
        if is_repaired {
            mark!(ReplicaLogRepaired);
            self.last_batch = machine.append(WalRecord::MaybeLost(LogPosition::ZERO));
        }
        self.queue.push_back((ticket, self.last_batch));
        // An empty request is durable as soon as the previous one is.
        self.on_durable(self.durable_batch)
    }

    /// Returns the batch that a message must wait for, given that it depends on the Raft ticket
    /// `after`.
    pub(crate) fn batch_before_send(&self, after: Option<Ticket>) -> Option<Ticket> {
        after.and_then(|ticket| self.batch_of(ticket)).or_else(|| self.first_batch())
    }

    /// Returns the batch that makes a Raft ticket durable, or `None` if it already is.
    fn batch_of(&self, ticket: Ticket) -> Option<Ticket> {
        let index = self.queue.partition_point(|(raft_ticket, _)| *raft_ticket < ticket);
        self.queue.get(index).map(|(_, batch)| *batch)
    }

    /// Returns the first batch after startup until it is durable. That batch syncs the recovered
    /// log, which a killed process may have left only in the page cache, so no message may be sent
    /// before it.
    fn first_batch(&self) -> Option<Ticket> {
        (self.durable_batch == Ticket::ZERO).then_some(Ticket::ZERO.next())
    }

    /// Marks the batches up to `batch` as durable. Returns the latest durable Raft ticket if it has
    /// advanced.
    pub(crate) fn on_durable(&mut self, batch: Ticket) -> Option<Ticket> {
        self.durable_batch = self.durable_batch.max(batch);
        let mut newest = None;
        while let Some((ticket, _)) =
            self.queue.front().filter(|(_, queued_batch)| *queued_batch <= self.durable_batch)
        {
            newest = Some(*ticket);
            self.queue.pop_front();
        }
        newest
    }
}

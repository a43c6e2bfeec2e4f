//! What Raft wants durable goes into the log.
//!
//! Raft counts its [`PersistRequest`]s by tickets of its own; the log groups them into batches with
//! tickets of the disk's lane. A message that must wait for the former waits for the latter.

use alloc::collections::VecDeque;
use alloc::vec::Vec;

use synod_base::{Encode, LogPosition, Ticket, mark};
use synod_raft::PersistRequest;
use synod_wal::WalRecord;

use crate::output::ReplicaMachine;

/// What the protocol core wants durable and has not been told to be.
#[derive(Debug, Default)]
pub(crate) struct PersistQueue {
    /// Its ticket, and that of the batch of the log; both rise.
    queue: VecDeque<(Ticket, Ticket)>,
    /// The newest batch that holds something of the core's.
    last_batch: Ticket,
    /// Batches up to this one are durable.
    durable_batch: Ticket,
    /// An entry's bytes on their way into the log.
    scratch: Vec<u8>,
}

impl PersistQueue {
    /// Appends to the log. Answers the newest ticket of the core that is durable, if that is news.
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
        // One that holds nothing is as durable as what was before it.
        self.on_durable(self.durable_batch)
    }

    /// The batch that a message waits for, if it must not leave before the core's ticket `after` is durable.
    pub(crate) fn batch_before_send(&self, after: Option<Ticket>) -> Option<Ticket> {
        after.and_then(|ticket| self.batch_of(ticket)).or_else(|| self.first_batch())
    }

    /// The batch that must be durable for the core's ticket to be; `None` when it is.
    fn batch_of(&self, ticket: Ticket) -> Option<Ticket> {
        let index = self.queue.partition_point(|(raft_ticket, _)| *raft_ticket < ticket);
        self.queue.get(index).map(|(_, batch)| *batch)
    }

    /// The first batch after the start, until it is durable. It syncs what was read at the start,
    /// which a process that was killed may have left in the page cache only: before that nobody
    /// may be told of it.
    fn first_batch(&self) -> Option<Ticket> {
        (self.durable_batch == Ticket::ZERO).then_some(Ticket::ZERO.next())
    }

    /// Batches up to this one are durable. Answers the newest ticket of the core that is, if that
    /// is news.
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

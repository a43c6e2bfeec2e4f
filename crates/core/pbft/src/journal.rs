//! Holds back outgoing votes until their journal records are durable.
//!
//! The paper's members never lose state. Ours can crash, and a member that forgot a vote could cast
//! a conflicting one. So each vote has a journal record and waits here until that record's ticket
//! (its write sequence number) is reported durable. Until then the member does not count its own
//! vote either, because a certificate could leak it.

use alloc::collections::{BTreeMap, VecDeque};

use synod_base::Ticket;

use crate::message::PbftMessage;
use crate::numbers::Sequence;
use crate::record::JournalRecord;

#[derive(Debug, Default)]
pub(crate) struct JournalTracker {
    last_ticket: Ticket,
    durable_ticket: Ticket,
    /// Messages to send, each with the ticket that must be durable first.
    deferred: VecDeque<(Ticket, PbftMessage)>,
    /// The ticket of the first record for each batch.
    first_tickets: BTreeMap<Sequence, Ticket>,
    /// A scheduled compaction, as (ticket that must be durable first, first ticket to keep).
    pending_compaction: Option<(Ticket, Ticket)>,
}

impl JournalTracker {
    pub(crate) fn next_ticket(&self) -> Ticket {
        self.last_ticket.next()
    }

    /// Tracks a record that was recovered or is being appended.
    pub(crate) fn add(&mut self, ticket: Ticket, record: &JournalRecord) {
        self.last_ticket = ticket;
        if let Some(sequence) = record.sequence() {
            self.first_tickets.entry(sequence).or_insert(ticket);
        }
    }

    /// Holds a message back until all records so far are durable.
    pub(crate) fn send_when_durable(&mut self, message: PbftMessage) {
        self.deferred.push_back((self.last_ticket, message));
    }

    /// Returns the next message whose records are durable.
    pub(crate) fn release(&mut self) -> Option<PbftMessage> {
        self.deferred.front().filter(|(ticket, _)| *ticket <= self.durable_ticket)?;
        self.deferred.pop_front().map(|(_, message)| message)
    }

    /// Advances the durable ticket. If a compaction is now due, returns the first ticket to keep.
    pub(crate) fn on_durable(&mut self, ticket: Ticket) -> Option<Ticket> {
        self.durable_ticket = self.durable_ticket.max(ticket);
        self.pending_compaction
            .take_if(|(required_ticket, _)| *required_ticket <= ticket)
            .map(|(_, first_to_keep)| first_to_keep)
    }

    /// Schedules deletion of the records for batches up to `sequence`. The caller has appended all
    /// other live records again, starting at `first_rewritten`.
    pub(crate) fn schedule_compaction(&mut self, sequence: Sequence, first_rewritten: Ticket) {
        self.first_tickets = self.first_tickets.split_off(&sequence.next());
        let first_to_keep = self.first_tickets.values().copied().fold(first_rewritten, Ticket::min);
        self.pending_compaction = Some((self.last_ticket, first_to_keep));
    }
}

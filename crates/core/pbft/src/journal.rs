//! What a member has promised, and what may leave once that is durable.
//!
//! The paper's members never lose their memory. Ours crash, and one that forgot a vote could cast
//! another, like a liar. So each vote has a record in the journal, and waits here for that record's
//! ticket. The member does not even count its own vote before: a certificate would carry it out.

use alloc::collections::{BTreeMap, VecDeque};

use synod_base::Ticket;

use crate::message::PbftMessage;
use crate::numbers::Sequence;
use crate::record::JournalRecord;

#[derive(Debug, Default)]
pub(crate) struct JournalTracker {
    last: Ticket,
    durable: Ticket,
    /// Messages, each behind the newest ticket of its time.
    deferred: VecDeque<(Ticket, PbftMessage)>,
    /// The first record about each batch.
    first_tickets: BTreeMap<Sequence, Ticket>,
    /// When the first is durable, the records before the second may go.
    pending_compaction: Option<(Ticket, Ticket)>,
}

impl JournalTracker {
    pub(crate) fn next_ticket(&self) -> Ticket {
        self.last.next()
    }

    /// The journal has this record, or is to get it.
    pub(crate) fn add(&mut self, ticket: Ticket, record: &JournalRecord) {
        self.last = ticket;
        if let Some(sequence) = record.sequence() {
            self.first_tickets.entry(sequence).or_insert(ticket);
        }
    }

    /// Holds a message back until all records so far are durable.
    pub(crate) fn send_when_durable(&mut self, message: PbftMessage) {
        self.deferred.push_back((self.last, message));
    }

    /// The next message that may leave.
    pub(crate) fn release(&mut self) -> Option<PbftMessage> {
        self.deferred.front().filter(|(ticket, _)| *ticket <= self.durable)?;
        self.deferred.pop_front().map(|(_, message)| message)
    }

    /// Answers the ticket before which records may go now, if there is a new one.
    pub(crate) fn on_durable(&mut self, ticket: Ticket) -> Option<Ticket> {
        self.durable = self.durable.max(ticket);
        self.pending_compaction.take_if(|(after, _)| *after <= ticket).map(|(_, before)| before)
    }

    /// Records about batches up to `sequence` are needed no more. All else that still holds was
    /// written again from `rewritten` on.
    pub(crate) fn schedule_compaction(&mut self, sequence: Sequence, rewritten: Ticket) {
        self.first_tickets = self.first_tickets.split_off(&sequence.next());
        let before = self.first_tickets.values().copied().fold(rewritten, Ticket::min);
        self.pending_compaction = Some((self.last, before));
    }
}

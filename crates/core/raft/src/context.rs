//! What every sub-protocol works with: who the member is, the time, and where its outputs go.

use core::time::Duration;

use synod_base::{MemberId, Ticket, Time, Xoshiro256};

use crate::journal::RaftJournal;
use crate::timers::{RaftTimer, RaftTimers};
use crate::{MessageBody, RaftError, RaftMessage, RaftOptions, RaftOutput, RaftOutputs, RaftToken};

#[derive(Debug)]
pub(crate) struct RaftContext {
    pub(crate) id: MemberId,
    pub(crate) options: RaftOptions,
    pub(crate) rng: Xoshiro256,
    /// The latest time that was given.
    pub(crate) now: Time,
    pub(crate) timers: RaftTimers,
    /// What was decided since the last flush.
    pub(crate) outputs: RaftOutputs,
}

impl RaftContext {
    pub(crate) fn new(id: MemberId, options: RaftOptions, seed: u64, now: Time) -> Self {
        let rng = Xoshiro256::new(seed);
        Self { id, options, rng, now, timers: RaftTimers::default(), outputs: RaftOutputs::new() }
    }

    /// Sends in the present term, when the disk knows that term.
    pub(crate) fn send(&mut self, journal: &RaftJournal, to: MemberId, body: MessageBody) {
        self.send_after(journal, to, body, None);
    }

    /// Sends in the present term, when the disk knows that term and has kept `after`.
    pub(crate) fn send_after(
        &mut self,
        journal: &RaftJournal,
        to: MemberId,
        body: MessageBody,
        after: Option<Ticket>,
    ) {
        let message = RaftMessage { term: journal.term(), body };
        let after = after.max(journal.term_ticket());
        self.outputs.push(RaftOutput::Send { to, message, after });
    }

    pub(crate) fn reject(&mut self, token: RaftToken, error: RaftError) {
        self.outputs.push(RaftOutput::Rejected { token, error });
    }

    pub(crate) fn start_timer(&mut self, timer: RaftTimer, wait: Duration) {
        self.timers.set(timer, self.now + wait);
    }

    /// How long a message may go unanswered before its loss is looked into.
    pub(crate) fn reply_timeout(&self) -> Duration {
        self.options.heartbeat_interval * 2
    }

    /// Whether less than an election timeout has passed since then.
    pub(crate) fn is_recent(&self, time: Time) -> bool {
        self.now.since(time) < self.options.election_timeout
    }
}

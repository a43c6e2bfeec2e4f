//! State shared by all sub-protocols: the member's id, options, time, timers and outputs.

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
    /// The latest time passed in by the caller.
    pub(crate) now: Time,
    pub(crate) timers: RaftTimers,
    /// Outputs queued since the last flush.
    pub(crate) outputs: RaftOutputs,
}

impl RaftContext {
    pub(crate) fn new(id: MemberId, options: RaftOptions, seed: u64, now: Time) -> Self {
        let rng = Xoshiro256::new(seed);
        Self { id, options, rng, now, timers: RaftTimers::default(), outputs: RaftOutputs::new() }
    }

    /// Queues a message in the current term, to be sent once that term is durable.
    pub(crate) fn send(&mut self, journal: &RaftJournal, to: MemberId, body: MessageBody) {
        self.send_after(journal, to, body, None);
    }

    /// Like `send`, but the message also waits until `after` is durable.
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

    /// Returns how long to wait for a reply before suspecting that a message was lost.
    pub(crate) fn reply_timeout(&self) -> Duration {
        self.options.heartbeat_interval * 2
    }

    /// Returns whether less than an election timeout has passed since `time`.
    pub(crate) fn is_recent(&self, time: Time) -> bool {
        self.now.since(time) < self.options.election_timeout
    }
}

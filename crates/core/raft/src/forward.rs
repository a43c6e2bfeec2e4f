//! Proposals: from whichever member they are given to, to an entry of the log, once.
//!
//! A leader appends what it is given. Any other member hands its proposals on to the leader: all
//! that gathered until a flush, with numbers that have no gap. The leader takes them in the order of
//! their numbers only, so that a message that comes twice, late or not at all does no harm; told of
//! a gap, the member goes back to it. Nobody answers that a proposal is done. Its token stands in its
//! entry, and the member sees it there among the entries that it applies.
//!
//! What was handed to a leader becomes an entry of that leader's term, or none at all. Terms never
//! fall along the log. So once an entry of a later term is committed, and the token was not before
//! it, the proposal was not done and never will be: it is safe to propose it again, and only then.
//! That holds for a leader's own proposals as well, when it is deposed.
//!
//! The one exception is a snapshot that takes the place of entries that were never looked at. What
//! may be in there has an unknown outcome.

use alloc::collections::VecDeque;
use alloc::vec::Vec;

use synod_base::{Bytes, MemberId, Term, Time, Xoshiro256, mark};

use crate::context::RaftContext;
use crate::deadline::NEVER;
use crate::journal::RaftJournal;
use crate::pacer::Pacer;
use crate::role::RoleState;
use crate::{EntryPayload, LogEntry, MessageBody, RaftCommand, RaftError, RaftOptions, RaftToken};

/// What this member was given to propose, and has not seen in the log yet.
#[derive(Debug)]
pub(crate) struct ProposalQueue {
    /// Handed to a leader, which may be this member. They come back in this order: terms never
    /// fall, and each leader keeps the order.
    submitted: VecDeque<QueuedProposal>,
    /// Handed to nobody who could still do them.
    waiting: VecDeque<QueuedProposal>,
    submitted_bytes: usize,
    waiting_bytes: usize,
    stream: ForwardStream,
}

#[derive(Debug)]
struct QueuedProposal {
    command: RaftCommand,
    /// The term in which it was handed to the leader.
    term: Term,
    /// When whoever waits is answered in any case; [`NEVER`] once that has happened.
    deadline: Time,
}

/// Commands on their way from here to the leader of one term, by number.
#[derive(Debug)]
struct ForwardStream {
    /// Nobody else's, nor that of an earlier life.
    id: u64,
    term: Term,
    /// How many commands have a number.
    count: u64,
    /// The next to send.
    next: u64,
    /// What was missing when the member last went back, and when that was.
    last_resend: (u64, Time),
    /// The first that had not been seen in the log when that was last looked at.
    last_checked: u64,
    /// What the link to the leader bears. Commands are timed until they are seen in the log.
    pacer: Pacer,
}

/// Gives proposals a place in the log, here or at the leader.
pub(crate) struct ProposalForwarder<'a> {
    pub(crate) proposals: &'a mut ProposalQueue,
    pub(crate) role: &'a mut RoleState,
    pub(crate) is_transferring: bool,
    pub(crate) journal: &'a mut RaftJournal,
    pub(crate) context: &'a mut RaftContext,
}

impl ProposalQueue {
    pub(crate) fn new(rng: &mut Xoshiro256) -> Self {
        Self {
            submitted: VecDeque::new(),
            waiting: VecDeque::new(),
            submitted_bytes: 0,
            waiting_bytes: 0,
            stream: ForwardStream::new(rng),
        }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.submitted.is_empty() && self.waiting.is_empty()
    }

    fn push_submitted(&mut self, proposal: QueuedProposal) {
        self.submitted_bytes += proposal.command.bytes.len();
        self.submitted.push_back(proposal);
    }

    fn pop_waiting(&mut self) -> Option<QueuedProposal> {
        let proposal = self.waiting.pop_front()?;
        self.waiting_bytes -= proposal.command.bytes.len();
        Some(proposal)
    }

    /// The state machine is given this entry, the next in the log.
    pub(crate) fn on_entry(&mut self, entry: &LogEntry) {
        let Some(first) = self.submitted.front() else { return };
        if first.term < entry.term() {
            self.requeue_before(entry.term());
        }
        if let EntryPayload::Command(command) = &entry.payload
            && self.submitted.front().is_some_and(|first| first.command.token == command.token)
            && let Some(done) = self.submitted.pop_front()
        {
            self.submitted_bytes -= done.command.bytes.len();
        }
    }

    /// What was handed to leaders before this term was not done and will not be.
    fn requeue_before(&mut self, term: Term) {
        let count = self.submitted.partition_point(|proposal| proposal.term < term);
        for proposal in self.submitted.drain(..count).rev() {
            let bytes = proposal.command.bytes.len();
            self.submitted_bytes -= bytes;
            if proposal.deadline != NEVER {
                mark!(RaftProposedAgain);
                self.waiting_bytes += bytes;
                self.waiting.push_front(proposal);
            }
        }
    }

    /// Where those begin that have numbers in the stream, and the number of the first.
    fn first_unapplied(&self) -> (usize, u64) {
        let ForwardStream { term, count, .. } = self.stream;
        let older = self.submitted.partition_point(|proposal| proposal.term < term);
        // More of this term there are only if a peer claims to lead in a term that was this
        // member's: its own come first, and have no numbers.
        let in_term = self.submitted.len() - older;
        let numbered = usize::try_from(count).map_or(in_term, |count| count.min(in_term));
        (self.submitted.len() - numbered, count - numbered as u64)
    }
}

impl ForwardStream {
    fn new(rng: &mut Xoshiro256) -> Self {
        Self::in_term(rng.next_u64(), Term::ZERO)
    }

    const fn in_term(id: u64, term: Term) -> Self {
        Self {
            id,
            term,
            count: 0,
            next: 0,
            last_resend: (0, Time::ZERO),
            last_checked: 0,
            pacer: Pacer::NEW,
        }
    }
}

impl ProposalForwarder<'_> {
    pub(crate) fn on_propose(&mut self, token: RaftToken, bytes: Bytes) {
        let command = RaftCommand { token, bytes };
        let deadline = self.context.new_deadline();
        let proposal = QueuedProposal { command, term: self.journal.term(), deadline };
        if self.proposals.waiting.is_empty() && self.can_append(&proposal.command.bytes) {
            return self.append_proposal(proposal);
        }
        if self.proposals.waiting_bytes >= self.context.options.uncommitted_bytes_max {
            mark!(RaftProposalBusy);
            return self.context.reject(token, RaftError::Busy);
        }
        self.proposals.waiting_bytes += proposal.command.bytes.len();
        self.proposals.waiting.push_back(proposal);
    }

    /// A command that nobody but this leader may propose.
    pub(crate) fn on_propose_local(&mut self, bytes: Bytes) {
        if self.can_append(&bytes) {
            self.append(RaftCommand { token: RaftToken::new(0), bytes });
        }
    }

    /// Gives what waits a place in the log, or to the leader.
    pub(crate) fn flush(&mut self) {
        let (_, first_unapplied) = self.proposals.first_unapplied();
        self.proposals.stream.pacer.on_acked(
            first_unapplied,
            self.context.now,
            &self.context.options,
        );
        let ProposalQueue { waiting, stream, .. } = &*self.proposals;
        if waiting.is_empty() && stream.next == stream.count {
            return;
        }
        match self.leader() {
            Some(leader) if leader == self.context.id => {
                while let Some(first) = self.proposals.waiting.front()
                    && self.can_append(&first.command.bytes)
                {
                    let proposal = self.proposals.pop_waiting().expect("there is a first");
                    self.append_proposal(proposal);
                }
            }
            Some(leader) => {
                self.assign_sequence_numbers();
                self.send_stream(leader);
                self.context.schedule_retry();
            }
            None => {}
        }
    }

    /// A member hands its proposals on.
    pub(crate) fn on_forward(
        &mut self,
        from: MemberId,
        stream: u64,
        first: u64,
        commands: Vec<RaftCommand>,
    ) {
        let Some(leader_state) = self.role.as_leader_mut() else {
            mark!(RaftForwardMisdirected);
            return;
        };
        if leader_state.progress.get(from).is_none() {
            mark!(RaftForwardOfStranger);
            return;
        }
        let mut next = *leader_state.forwarded.entry(stream).or_default();
        if first > next {
            mark!(RaftForwardGap);
            return self.context.send(
                self.journal,
                from,
                MessageBody::ForwardMissing { stream, next },
            );
        }
        let duplicates = usize::try_from(next - first).unwrap_or(usize::MAX);
        for command in commands.into_iter().skip(duplicates) {
            if !self.can_append(&command.bytes) {
                // It is asked for again, when there may be room.
                mark!(RaftForwardBusy);
                break;
            }
            self.append(command);
            next += 1;
        }
        if let Some(leader_state) = self.role.as_leader_mut() {
            leader_state.forwarded.insert(stream, next);
        }
    }

    /// The leader lacks what was sent from this number on.
    pub(crate) fn on_forward_missing(&mut self, stream: u64, next: u64) {
        let now = self.context.now;
        let own_stream = &mut self.proposals.stream;
        let (missing, since) = own_stream.last_resend;
        let is_repeated = missing == next && now.since(since) < self.context.reply_timeout();
        if (stream, self.journal.term()) != (own_stream.id, own_stream.term)
            || next >= own_stream.next
            || is_repeated
        {
            mark!(RaftMessageStale);
            return;
        }
        mark!(RaftForwardedAgain);
        own_stream.last_resend = (next, now);
        own_stream.next = next;
    }

    /// Asks the leader whether it has everything, if nothing came back since the last time.
    pub(crate) fn check_for_loss(&mut self) {
        if self.proposals.stream.term != self.journal.term() {
            return;
        }
        let (offset, first_unapplied) = self.proposals.first_unapplied();
        if offset == self.proposals.submitted.len() {
            return;
        }
        let stream = &mut self.proposals.stream;
        let is_stalled =
            core::mem::replace(&mut stream.last_checked, first_unapplied) == first_unapplied;
        let body =
            MessageBody::Forward { stream: stream.id, first: stream.count, commands: Vec::new() };
        if let Some(leader) = self.leader().filter(|_| is_stalled) {
            self.context.send(self.journal, leader, body);
        }
        self.context.schedule_retry();
    }

    /// A snapshot up to an entry of this term takes the place of entries that nobody looked at.
    pub(crate) fn on_snapshot_installed(&mut self, term: Term) {
        let proposals = &mut *self.proposals;
        let count = proposals.submitted.partition_point(|proposal| proposal.term <= term);
        if count > 0 && proposals.stream.term == term {
            // Its numbers went by what comes back.
            proposals.stream = ForwardStream::new(&mut self.context.rng);
        }
        for QueuedProposal { command, deadline, .. } in proposals.submitted.drain(..count) {
            proposals.submitted_bytes -= command.bytes.len();
            if deadline != NEVER {
                mark!(RaftProposalOvertaken);
                self.context
                    .reject(command.token, RaftError::Unknown("a snapshot has overtaken it"));
            }
        }
    }

    /// Answers for what was proposed too long ago. Returns the next deadline.
    pub(crate) fn expire(&mut self) -> Time {
        let now = self.context.now;
        let mut next = NEVER;
        let error =
            self.leader().map_or(RaftError::NotLeader { leader: None }, |_| RaftError::Busy);
        let ProposalQueue { submitted, waiting, waiting_bytes, .. } = &mut *self.proposals;
        waiting.retain(|proposal| {
            if proposal.deadline > now {
                next = next.min(proposal.deadline);
                return true;
            }
            mark!(RaftProposalNotPlaced);
            *waiting_bytes -= proposal.command.bytes.len();
            self.context.reject(proposal.command.token, error);
            false
        });
        for proposal in submitted {
            if proposal.deadline > now {
                next = next.min(proposal.deadline);
                continue;
            }
            mark!(RaftProposalNotSeen);
            let unknown = RaftError::Unknown("it was not committed in time");
            self.context.reject(proposal.command.token, unknown);
            // It keeps its place: what comes back is compared in order.
            proposal.deadline = NEVER;
        }
        next
    }

    const fn leader(&self) -> Option<MemberId> {
        self.role.leader(self.context.id)
    }

    fn can_append(&self, command: &Bytes) -> bool {
        can_append(self.role, self.is_transferring, &self.context.options, command.len())
    }

    fn append(&mut self, command: RaftCommand) {
        let leader_state = self.role.as_leader_mut().expect("only a leader has room");
        leader_state.append(self.journal, EntryPayload::Command(command));
    }

    fn append_proposal(&mut self, mut proposal: QueuedProposal) {
        proposal.term = self.journal.term();
        self.append(proposal.command.clone());
        self.proposals.push_submitted(proposal);
    }

    /// Gives numbers in the present term's stream to as many proposals as may be on their way.
    fn assign_sequence_numbers(&mut self) {
        let (term, proposals) = (self.journal.term(), &mut *self.proposals);
        if proposals.stream.term != term {
            proposals.stream = ForwardStream::in_term(proposals.stream.id, term);
        }
        while proposals.submitted_bytes < self.context.options.in_flight_bytes_max
            && proposals.stream.pacer.can_send(proposals.submitted_bytes)
            && let Some(mut proposal) = proposals.pop_waiting()
        {
            proposal.term = term;
            proposals.push_submitted(proposal);
            proposals.stream.count += 1;
        }
    }

    /// Sends what has a number and was not sent, or is to be sent again.
    fn send_stream(&mut self, leader: MemberId) {
        let (offset, first_unapplied) = self.proposals.first_unapplied();
        let ProposalQueue { submitted, submitted_bytes, stream, .. } = &mut *self.proposals;
        let bytes_max = stream.pacer.message_bytes(0, self.context.options.append_bytes_max);
        stream.next = stream.next.max(first_unapplied);
        let skipped =
            usize::try_from(stream.next - first_unapplied).expect("no more than there are");
        let mut rest = submitted.range(offset + skipped..).peekable();
        if rest.peek().is_some() {
            stream.pacer.start_sample(stream.count, *submitted_bytes, self.context.now);
        }
        while rest.peek().is_some() {
            let mut commands = Vec::new();
            let mut bytes = 0;
            while let Some(proposal) = rest.next_if(|proposal| {
                let len = proposal.command.bytes.len();
                commands.is_empty() || bytes + len <= bytes_max
            }) {
                bytes += proposal.command.bytes.len();
                commands.push(proposal.command.clone());
            }
            let first = stream.next;
            stream.next += commands.len() as u64;
            let body = MessageBody::Forward { stream: stream.id, first, commands };
            self.context.send(self.journal, leader, body);
        }
    }
}

/// Whether a command of this length would get a place in the log at once.
pub(crate) fn can_append(
    role: &RoleState,
    is_transferring: bool,
    options: &RaftOptions,
    len: usize,
) -> bool {
    let Some(leader_state) = role.as_leader() else { return false };
    let uncommitted = leader_state.uncommitted_bytes;
    !is_transferring && (uncommitted == 0 || uncommitted + len <= options.uncommitted_bytes_max)
}

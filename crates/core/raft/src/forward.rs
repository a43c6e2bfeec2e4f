//! Appends each proposal to the log at most once, whichever member receives it.
//!
//! A leader appends proposals directly. Other members forward them to the leader at each flush,
//! with consecutive sequence numbers. The leader accepts them only in sequence, so duplicated,
//! delayed and lost messages are harmless. If the leader reports a gap, the member resends from
//! there. Proposals are not acknowledged: the member finds the proposal's token in an entry that it
//! applies.
//!
//! A proposal submitted to a leader becomes an entry of that leader's term, or no entry at all.
//! Terms never decrease along the log. So if an entry of a later term is committed and the token
//! has not appeared before it, the proposal will never be committed. Only then is it safe to
//! propose it again. The same holds for a deposed leader's own proposals.
//!
//! The exception is a snapshot that replaces entries which this member never applied. Proposals
//! that it may cover have an unknown outcome.

use alloc::collections::VecDeque;
use alloc::vec::Vec;

use synod_base::{Bytes, MemberId, Term, Time, Xoshiro256, mark};

use crate::context::RaftContext;
use crate::deadline::NEVER;
use crate::journal::RaftJournal;
use crate::pacer::Pacer;
use crate::role::RoleState;
use crate::{EntryPayload, LogEntry, MessageBody, RaftCommand, RaftError, RaftOptions, RaftToken};

/// This member's proposals that have not been applied yet.
#[derive(Debug)]
pub(crate) struct ProposalQueue {
    /// Proposals submitted to a leader, which may be this member. They are applied in this order,
    /// since terms never decrease and each leader preserves the order.
    submitted: VecDeque<QueuedProposal>,
    /// Proposals that still need to be submitted, or resubmitted, to a leader.
    waiting: VecDeque<QueuedProposal>,
    submitted_bytes: usize,
    waiting_bytes: usize,
    stream: ForwardStream,
}

#[derive(Debug)]
struct QueuedProposal {
    command: RaftCommand,
    /// The term in which the proposal was submitted to the leader.
    term: Term,
    /// The time at which the request times out; [`NEVER`] once it has.
    deadline: Time,
}

/// The sequence of commands forwarded to the leader of one term.
#[derive(Debug)]
struct ForwardStream {
    /// Unique across members and restarts.
    id: u64,
    term: Term,
    /// The number of sequence numbers assigned so far.
    assigned_count: u64,
    /// The next sequence number to send.
    next_to_send: u64,
    /// The first sequence number and the time of the last resend.
    last_resend: (u64, Time),
    /// The first unapplied sequence number at the last check for loss.
    last_checked: u64,
    /// Limits the bytes in flight to the leader. A command's round trip ends when it is applied.
    pacer: Pacer,
}

/// Appends proposals to the log, or forwards them to the leader.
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

    /// Resolves proposals against `entry`, the next entry passed to the state machine.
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

    /// Requeues the proposals submitted before `term`, which can no longer be committed.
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

    /// Returns the offset in `submitted` and the sequence number of the stream's first unapplied
    /// proposal.
    fn first_unapplied(&self) -> (usize, u64) {
        let ForwardStream { term, assigned_count, .. } = self.stream;
        let older_count = self.submitted.partition_point(|proposal| proposal.term < term);
        // `in_term` exceeds `assigned_count` only if a peer claims to lead a term that this member
        // led. The proposals appended as leader then come first and have no sequence numbers.
        let in_term = self.submitted.len() - older_count;
        let numbered = usize::try_from(assigned_count)
            .map_or(in_term, |assigned_count| assigned_count.min(in_term));
        (self.submitted.len() - numbered, assigned_count - numbered as u64)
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
            assigned_count: 0,
            next_to_send: 0,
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

    /// Appends a command that is never forwarded or retried. Drops it if this member cannot append
    /// now.
    pub(crate) fn on_propose_local(&mut self, bytes: Bytes) {
        if self.can_append(&bytes) {
            self.append(RaftCommand { token: RaftToken::new(0), bytes });
        }
    }

    /// Appends the waiting proposals, or forwards them to the leader.
    pub(crate) fn flush(&mut self) {
        let (_, first_unapplied) = self.proposals.first_unapplied();
        self.proposals.stream.pacer.on_acked(
            first_unapplied,
            self.context.now,
            &self.context.options,
        );
        let ProposalQueue { waiting, stream, .. } = &*self.proposals;
        if waiting.is_empty() && stream.next_to_send == stream.assigned_count {
            return;
        }
        match self.leader() {
            Some(leader) if leader == self.context.id => {
                while let Some(first) = self.proposals.waiting.front()
                    && self.can_append(&first.command.bytes)
                {
                    let proposal = self.proposals.pop_waiting().expect("queue is not empty");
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

    /// Handles proposals that another member has forwarded.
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
            mark!(RaftForwardFromNonMember);
            return;
        }
        let mut next = *leader_state.forwarded_counts.entry(stream).or_default();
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
                // The sender's next probe reveals the gap, and the command is resent.
                mark!(RaftForwardBusy);
                break;
            }
            self.append(command);
            next += 1;
        }
        if let Some(leader_state) = self.role.as_leader_mut() {
            leader_state.forwarded_counts.insert(stream, next);
        }
    }

    /// Rewinds the stream to `next`, the first sequence number that the leader is missing.
    pub(crate) fn on_forward_missing(&mut self, stream: u64, next: u64) {
        let now = self.context.now;
        let own_stream = &mut self.proposals.stream;
        let (resent_from, resent_at) = own_stream.last_resend;
        let is_repeated =
            resent_from == next && now.since(resent_at) < self.context.reply_timeout();
        if (stream, self.journal.term()) != (own_stream.id, own_stream.term)
            || next >= own_stream.next_to_send
            || is_repeated
        {
            mark!(RaftMessageStale);
            return;
        }
        mark!(RaftForwardedAgain);
        own_stream.last_resend = (next, now);
        own_stream.next_to_send = next;
    }

    /// Probes the leader for lost commands if none was applied since the last call.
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
        let body = MessageBody::Forward {
            stream: stream.id,
            first: stream.assigned_count,
            commands: Vec::new(),
        };
        if let Some(leader) = self.leader().filter(|_| is_stalled) {
            self.context.send(self.journal, leader, body);
        }
        self.context.schedule_retry();
    }

    /// Fails the proposals submitted up to `term` with an unknown outcome, since a snapshot that
    /// ends in that term may cover them.
    pub(crate) fn on_snapshot_installed(&mut self, term: Term) {
        let proposals = &mut *self.proposals;
        let count = proposals.submitted.partition_point(|proposal| proposal.term <= term);
        if count > 0 && proposals.stream.term == term {
            // Sequence numbers are derived from `submitted`, so draining it invalidates the stream.
            proposals.stream = ForwardStream::new(&mut self.context.rng);
        }
        for QueuedProposal { command, deadline, .. } in proposals.submitted.drain(..count) {
            proposals.submitted_bytes -= command.bytes.len();
            if deadline != NEVER {
                mark!(RaftProposalOvertaken);
                self.context.reject(
                    command.token,
                    RaftError::Unknown("a snapshot replaced the log entries"),
                );
            }
        }
    }

    /// Fails the proposals whose deadline has passed. Returns the next deadline.
    pub(crate) fn expire(&mut self) -> Time {
        let now = self.context.now;
        let mut next_deadline = NEVER;
        let error =
            self.leader().map_or(RaftError::NotLeader { leader: None }, |_| RaftError::Busy);
        let ProposalQueue { submitted, waiting, waiting_bytes, .. } = &mut *self.proposals;
        waiting.retain(|proposal| {
            if proposal.deadline > now {
                next_deadline = next_deadline.min(proposal.deadline);
                return true;
            }
            mark!(RaftProposalNotPlaced);
            *waiting_bytes -= proposal.command.bytes.len();
            self.context.reject(proposal.command.token, error);
            false
        });
        for proposal in submitted {
            if proposal.deadline > now {
                next_deadline = next_deadline.min(proposal.deadline);
                continue;
            }
            mark!(RaftProposalNotSeen);
            let unknown = RaftError::Unknown("it was not committed in time");
            self.context.reject(proposal.command.token, unknown);
            // Keep the proposal queued, because applied entries are matched in order.
            proposal.deadline = NEVER;
        }
        next_deadline
    }

    const fn leader(&self) -> Option<MemberId> {
        self.role.leader(self.context.id)
    }

    fn can_append(&self, command: &Bytes) -> bool {
        can_append(self.role, self.is_transferring, &self.context.options, command.len())
    }

    fn append(&mut self, command: RaftCommand) {
        let leader_state = self.role.as_leader_mut().expect("only a leader can append");
        leader_state.append(self.journal, EntryPayload::Command(command));
    }

    fn append_proposal(&mut self, mut proposal: QueuedProposal) {
        proposal.term = self.journal.term();
        self.append(proposal.command.clone());
        self.proposals.push_submitted(proposal);
    }

    /// Moves waiting proposals into the current term's stream, up to the in-flight limits.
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
            proposals.stream.assigned_count += 1;
        }
    }

    /// Sends the stream's commands that are unsent or must be resent.
    fn send_stream(&mut self, leader: MemberId) {
        let (offset, first_unapplied) = self.proposals.first_unapplied();
        let ProposalQueue { submitted, submitted_bytes, stream, .. } = &mut *self.proposals;
        let bytes_max = stream.pacer.message_bytes(0, self.context.options.append_bytes_max);
        stream.next_to_send = stream.next_to_send.max(first_unapplied);
        let skipped = usize::try_from(stream.next_to_send - first_unapplied)
            .expect("bounded by the queue length");
        let mut unsent = submitted.range(offset + skipped..).peekable();
        if unsent.peek().is_some() {
            stream.pacer.start_sample(stream.assigned_count, *submitted_bytes, self.context.now);
        }
        while unsent.peek().is_some() {
            let mut commands = Vec::new();
            let mut bytes = 0;
            while let Some(proposal) = unsent.next_if(|proposal| {
                let len = proposal.command.bytes.len();
                commands.is_empty() || bytes + len <= bytes_max
            }) {
                bytes += proposal.command.bytes.len();
                commands.push(proposal.command.clone());
            }
            let first = stream.next_to_send;
            stream.next_to_send += commands.len() as u64;
            let body = MessageBody::Forward { stream: stream.id, first, commands };
            self.context.send(self.journal, leader, body);
        }
    }
}

/// Returns whether a command of `len` bytes can be appended to the log immediately.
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

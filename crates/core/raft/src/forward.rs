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

use crate::context::Context;
use crate::journal::Journal;
use crate::pace::Pace;
use crate::role::RoleState;
use crate::waiting::NEVER;
use crate::{Body, Command, Entry, Options, Payload, Refusal, Token};

/// What this member was given to propose, and has not seen in the log yet.
#[derive(Debug)]
pub(crate) struct Proposals {
    /// Handed to a leader, which may be this member. They come back in this order: terms never
    /// fall, and each leader keeps the order.
    placed: VecDeque<Proposal>,
    /// Handed to nobody who could still do them.
    waiting: VecDeque<Proposal>,
    placed_bytes: usize,
    waiting_bytes: usize,
    stream: Stream,
}

#[derive(Debug)]
struct Proposal {
    command: Command,
    /// The term in which it was handed to the leader.
    term: Term,
    /// When whoever waits is answered in any case; [`NEVER`] once that has happened.
    deadline: Time,
}

/// Commands on their way from here to the leader of one term, by number.
#[derive(Debug)]
struct Stream {
    /// Nobody else's, nor that of an earlier life.
    id: u64,
    term: Term,
    /// How many commands have a number.
    count: u64,
    /// The next to send.
    next: u64,
    /// What was missing when the member last went back, and when that was.
    gone_back: (u64, Time),
    /// The first that had not been seen in the log when that was last looked at.
    looked: u64,
    /// What the link to the leader bears. Commands are timed until they are seen in the log.
    pace: Pace,
}

/// Gives proposals a place in the log, here or at the leader.
pub(crate) struct Forwarder<'a> {
    pub(crate) proposals: &'a mut Proposals,
    pub(crate) role: &'a mut RoleState,
    pub(crate) is_handing_over: bool,
    pub(crate) journal: &'a mut Journal,
    pub(crate) context: &'a mut Context,
}

impl Proposals {
    pub(crate) fn new(random: &mut Xoshiro256) -> Self {
        Self {
            placed: VecDeque::new(),
            waiting: VecDeque::new(),
            placed_bytes: 0,
            waiting_bytes: 0,
            stream: Stream::new(random),
        }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.placed.is_empty() && self.waiting.is_empty()
    }

    fn place(&mut self, proposal: Proposal) {
        self.placed_bytes += proposal.command.bytes.len();
        self.placed.push_back(proposal);
    }

    fn take_waiting(&mut self) -> Option<Proposal> {
        let proposal = self.waiting.pop_front()?;
        self.waiting_bytes -= proposal.command.bytes.len();
        Some(proposal)
    }

    /// The state machine is given this entry, the next in the log.
    pub(crate) fn on_entry(&mut self, entry: &Entry) {
        let Some(first) = self.placed.front() else { return };
        if first.term < entry.term() {
            self.propose_again(entry.term());
        }
        if let Payload::Command(command) = &entry.payload
            && self.placed.front().is_some_and(|first| first.command.token == command.token)
            && let Some(done) = self.placed.pop_front()
        {
            self.placed_bytes -= done.command.bytes.len();
        }
    }

    /// What was handed to leaders before this term was not done and will not be.
    fn propose_again(&mut self, term: Term) {
        let count = self.placed.partition_point(|proposal| proposal.term < term);
        for proposal in self.placed.drain(..count).rev() {
            let bytes = proposal.command.bytes.len();
            self.placed_bytes -= bytes;
            if proposal.deadline != NEVER {
                mark!(RaftProposedAgain);
                self.waiting_bytes += bytes;
                self.waiting.push_front(proposal);
            }
        }
    }

    /// Where those begin that have numbers in the stream, and the number of the first.
    fn unseen(&self) -> (usize, u64) {
        let Stream { term, count, .. } = self.stream;
        let older = self.placed.partition_point(|proposal| proposal.term < term);
        // More of this term there are only if a peer claims to lead in a term that was this
        // member's: its own come first, and have no numbers.
        let same = self.placed.len() - older;
        let numbered = usize::try_from(count).map_or(same, |count| count.min(same));
        (self.placed.len() - numbered, count - numbered as u64)
    }
}

impl Stream {
    fn new(random: &mut Xoshiro256) -> Self {
        Self::in_term(random.next_u64(), Term::ZERO)
    }

    const fn in_term(id: u64, term: Term) -> Self {
        Self { id, term, count: 0, next: 0, gone_back: (0, Time::ZERO), looked: 0, pace: Pace::NEW }
    }
}

impl Forwarder<'_> {
    pub(crate) fn on_propose(&mut self, token: Token, bytes: Bytes) {
        let command = Command { token, bytes };
        let deadline = self.context.start_waiting();
        let proposal = Proposal { command, term: self.journal.term(), deadline };
        if self.proposals.waiting.is_empty() && self.has_room(&proposal.command.bytes) {
            return self.append_proposal(proposal);
        }
        if self.proposals.waiting_bytes >= self.context.options.uncommitted_bytes_max {
            mark!(RaftProposalBusy);
            return self.context.refuse(token, Refusal::Busy);
        }
        self.proposals.waiting_bytes += proposal.command.bytes.len();
        self.proposals.waiting.push_back(proposal);
    }

    /// A command that nobody but this leader may propose.
    pub(crate) fn on_propose_own(&mut self, bytes: Bytes) {
        if self.has_room(&bytes) {
            self.append(Command { token: Token::new(0), bytes });
        }
    }

    /// Gives what waits a place in the log, or to the leader.
    pub(crate) fn flush(&mut self) {
        let (_, unseen) = self.proposals.unseen();
        self.proposals.stream.pace.on_answered(unseen, self.context.now, &self.context.options);
        let Proposals { waiting, stream, .. } = &*self.proposals;
        if waiting.is_empty() && stream.next == stream.count {
            return;
        }
        match self.leader() {
            Some(leader) if leader == self.context.id => {
                while let Some(first) = self.proposals.waiting.front()
                    && self.has_room(&first.command.bytes)
                {
                    let proposal = self.proposals.take_waiting().expect("there is a first");
                    self.append_proposal(proposal);
                }
            }
            Some(leader) => {
                self.number_waiting();
                self.send_stream(leader);
                self.context.repeat_later();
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
        commands: Vec<Command>,
    ) {
        let Some(leading) = self.role.leading_mut() else {
            mark!(RaftForwardMisdirected);
            return;
        };
        if leading.progress.get(from).is_none() {
            mark!(RaftForwardOfStranger);
            return;
        }
        let mut next = *leading.forwarded.entry(stream).or_default();
        if first > next {
            mark!(RaftForwardGap);
            return self.context.send(self.journal, from, Body::ForwardMissing { stream, next });
        }
        let known = usize::try_from(next - first).unwrap_or(usize::MAX);
        for command in commands.into_iter().skip(known) {
            if !self.has_room(&command.bytes) {
                // It is asked for again, when there may be room.
                mark!(RaftForwardBusy);
                break;
            }
            self.append(command);
            next += 1;
        }
        if let Some(leading) = self.role.leading_mut() {
            leading.forwarded.insert(stream, next);
        }
    }

    /// The leader lacks what was sent from this number on.
    pub(crate) fn on_forward_missing(&mut self, stream: u64, next: u64) {
        let now = self.context.now;
        let mine = &mut self.proposals.stream;
        let (missing, since) = mine.gone_back;
        let is_repeated = missing == next && now.since(since) < self.context.patience();
        if (stream, self.journal.term()) != (mine.id, mine.term) || next >= mine.next || is_repeated
        {
            mark!(RaftMessageStale);
            return;
        }
        mark!(RaftForwardedAgain);
        mine.gone_back = (next, now);
        mine.next = next;
    }

    /// Asks the leader whether it has everything, if nothing came back since the last time.
    pub(crate) fn ask_for_missing(&mut self) {
        if self.proposals.stream.term != self.journal.term() {
            return;
        }
        let (at, unseen) = self.proposals.unseen();
        if at == self.proposals.placed.len() {
            return;
        }
        let stream = &mut self.proposals.stream;
        let is_stuck = core::mem::replace(&mut stream.looked, unseen) == unseen;
        let body = Body::Forward { stream: stream.id, first: stream.count, commands: Vec::new() };
        if let Some(leader) = self.leader().filter(|_| is_stuck) {
            self.context.send(self.journal, leader, body);
        }
        self.context.repeat_later();
    }

    /// A snapshot up to an entry of this term takes the place of entries that nobody looked at.
    pub(crate) fn on_overtaken(&mut self, term: Term) {
        let proposals = &mut *self.proposals;
        let count = proposals.placed.partition_point(|proposal| proposal.term <= term);
        if count > 0 && proposals.stream.term == term {
            // Its numbers went by what comes back.
            proposals.stream = Stream::new(&mut self.context.random);
        }
        for Proposal { command, deadline, .. } in proposals.placed.drain(..count) {
            proposals.placed_bytes -= command.bytes.len();
            if deadline != NEVER {
                mark!(RaftProposalOvertaken);
                self.context.refuse(command.token, Refusal::Unknown("a snapshot has overtaken it"));
            }
        }
    }

    /// Answers for what was proposed too long ago. Returns the next deadline.
    pub(crate) fn give_up(&mut self) -> Time {
        let now = self.context.now;
        let mut next = NEVER;
        let refusal = self.leader().map_or(Refusal::NotLeader { leader: None }, |_| Refusal::Busy);
        let Proposals { placed, waiting, waiting_bytes, .. } = &mut *self.proposals;
        waiting.retain(|proposal| {
            if proposal.deadline > now {
                next = next.min(proposal.deadline);
                return true;
            }
            mark!(RaftProposalNotPlaced);
            *waiting_bytes -= proposal.command.bytes.len();
            self.context.refuse(proposal.command.token, refusal);
            false
        });
        for proposal in placed {
            if proposal.deadline > now {
                next = next.min(proposal.deadline);
                continue;
            }
            mark!(RaftProposalNotSeen);
            let unknown = Refusal::Unknown("it was not committed in time");
            self.context.refuse(proposal.command.token, unknown);
            // It keeps its place: what comes back is compared in order.
            proposal.deadline = NEVER;
        }
        next
    }

    const fn leader(&self) -> Option<MemberId> {
        self.role.leader(self.context.id)
    }

    fn has_room(&self, command: &Bytes) -> bool {
        has_room(self.role, self.is_handing_over, &self.context.options, command.len())
    }

    fn append(&mut self, command: Command) {
        let leading = self.role.leading_mut().expect("only a leader has room");
        leading.append(self.journal, Payload::Command(command));
    }

    fn append_proposal(&mut self, mut proposal: Proposal) {
        proposal.term = self.journal.term();
        self.append(proposal.command.clone());
        self.proposals.place(proposal);
    }

    /// Gives numbers in the present term's stream to as many proposals as may be on their way.
    fn number_waiting(&mut self) {
        let (term, proposals) = (self.journal.term(), &mut *self.proposals);
        if proposals.stream.term != term {
            proposals.stream = Stream::in_term(proposals.stream.id, term);
        }
        while proposals.placed_bytes < self.context.options.in_flight_bytes_max
            && proposals.stream.pace.has_room(proposals.placed_bytes)
            && let Some(mut proposal) = proposals.take_waiting()
        {
            proposal.term = term;
            proposals.place(proposal);
            proposals.stream.count += 1;
        }
    }

    /// Sends what has a number and was not sent, or is to be sent again.
    fn send_stream(&mut self, leader: MemberId) {
        let (at, unseen) = self.proposals.unseen();
        let Proposals { placed, placed_bytes, stream, .. } = &mut *self.proposals;
        let bytes_max = stream.pace.message_bytes(0, self.context.options.append_bytes_max);
        stream.next = stream.next.max(unseen);
        let skipped = usize::try_from(stream.next - unseen).expect("no more than there are");
        let mut rest = placed.range(at + skipped..).peekable();
        if rest.peek().is_some() {
            stream.pace.time(stream.count, *placed_bytes, self.context.now);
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
            let body = Body::Forward { stream: stream.id, first, commands };
            self.context.send(self.journal, leader, body);
        }
    }
}

/// Whether a command of this length would get a place in the log at once.
pub(crate) fn has_room(
    role: &RoleState,
    is_handing_over: bool,
    options: &Options,
    len: usize,
) -> bool {
    let Some(leading) = role.leading() else { return false };
    let waiting = leading.uncommitted_bytes;
    !is_handing_over && (waiting == 0 || waiting + len <= options.uncommitted_bytes_max)
}

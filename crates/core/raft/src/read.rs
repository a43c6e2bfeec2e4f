//! Linearizable reads without a write (ReadIndex; thesis §6.4).
//!
//! A leader may answer a read from its state once it knows that it was still the leader after the
//! read began, and once that state has everything that was committed when the read began. The
//! first is found out by a *round*: heartbeats carry one counter that only rises, and a quorum of
//! answers to a round confirms all reads queued before it was sent. All reads of a flush share one.
//! The second needs an entry of the leader's own term to be committed (thesis §6.4, step 1).
//!
//! A follower asks the leader for the index and answers from its own state. Its questions carry
//! numbers that no other question has, not even before a restart, so an answer can't be taken for
//! that of a later question. It does answer all earlier ones: what it tells is newer than they ask
//! for. So whatever is lost, by the network or with a leader, it is enough to ask the newest again.

use alloc::collections::VecDeque;
use alloc::vec::Vec;

use synod_base::{LogIndex, MemberId, Time, Xoshiro256, mark};

use crate::context::RaftContext;
use crate::deadline::NEVER;
use crate::journal::RaftJournal;
use crate::role::{LeaderState, RoleState};
use crate::{MessageBody, RaftError, RaftMessage, RaftOutput, RaftToken};

/// The reads that wait: on a leader for a round, on any other member for the leader's answer.
#[derive(Debug)]
pub(crate) struct ReadQueue {
    /// A leader's, in order of rounds.
    queued: VecDeque<LeaderRead>,
    /// Taken since the last flush: they share a question.
    unbatched: Vec<RaftToken>,
    /// Oldest first.
    requests: VecDeque<ReadIndexRequest>,
    next_id: u64,
    /// The present leader has not been asked the newest.
    needs_send: bool,
    /// It was asked and has not answered. What is asked meanwhile shares the next message; should
    /// question or answer be lost, the newest is repeated.
    is_in_flight: bool,
}

/// Finds out which index a read has to wait for.
pub(crate) struct ReadIndexHandler<'a> {
    pub(crate) reads: &'a mut ReadQueue,
    pub(crate) role: &'a RoleState,
    pub(crate) journal: &'a RaftJournal,
    pub(crate) context: &'a mut RaftContext,
}

#[derive(Debug)]
struct LeaderRead {
    round: u64,
    index: LogIndex,
    origin: ReadOrigin,
}

#[derive(Debug)]
enum ReadOrigin {
    Local { token: RaftToken, deadline: Time },
    Remote { member: MemberId, id: u64 },
}

#[derive(Debug)]
struct ReadIndexRequest {
    id: u64,
    deadline: Time,
    tokens: Vec<RaftToken>,
    /// The answer. The log may not be there yet.
    index: Option<LogIndex>,
}

impl ReadQueue {
    pub(crate) fn new(rng: &mut Xoshiro256) -> Self {
        Self {
            queued: VecDeque::new(),
            unbatched: Vec::new(),
            requests: VecDeque::new(),
            next_id: rng.next_u64(),
            needs_send: false,
            is_in_flight: false,
        }
    }

    /// Whether no read waits, of this member or another.
    pub(crate) fn is_empty(&self) -> bool {
        self.queued.is_empty() && self.requests.is_empty()
    }

    /// One round at a time: reads that come in meanwhile share the next one. Should a round be lost,
    /// the next heartbeat takes its place.
    pub(crate) fn needs_round(&self, leader_state: &LeaderState) -> bool {
        self.queued.back().is_some_and(|read| read.round > leader_state.round)
            && leader_state.pending_rounds.is_empty()
    }

    pub(crate) fn on_read_index_response(&mut self, id: u64, index: LogIndex) {
        let Some(offset) = self.requests.iter().position(|request| request.id == id) else {
            mark!(RaftMessageStale);
            return;
        };
        for request in self.requests.range_mut(..=offset) {
            request.index.get_or_insert(index);
        }
        self.is_in_flight = false;
    }

    /// Somebody leads a new term.
    pub(crate) const fn on_leader_known(&mut self) {
        self.is_in_flight = false;
        self.needs_send = true;
    }

    /// A leader that steps down can tell nothing: its own reads are asked of the next one. Other
    /// members ask again by themselves.
    pub(crate) fn on_stepped_down(&mut self) {
        for read in core::mem::take(&mut self.queued) {
            let ReadOrigin::Local { token, deadline } = read.origin else { continue };
            match self.requests.back_mut() {
                Some(newest) if newest.deadline == deadline && newest.index.is_none() => {
                    newest.tokens.push(token);
                }
                _ => self.add_request(deadline, Vec::from([token])),
            }
        }
    }

    fn add_request(&mut self, deadline: Time, tokens: Vec<RaftToken>) {
        let id = self.next_id;
        self.next_id = id.wrapping_add(1);
        self.requests.push_back(ReadIndexRequest { id, deadline, tokens, index: None });
        self.needs_send = true;
    }

    /// The newest question, if it has no answer.
    fn latest_pending_id(&self) -> Option<u64> {
        self.requests.back().filter(|request| request.index.is_none()).map(|newest| newest.id)
    }
}

impl ReadIndexHandler<'_> {
    pub(crate) fn on_read(&mut self, token: RaftToken) {
        if let Some(leader_state) = self.role.as_leader() {
            let deadline = self.context.new_deadline();
            self.queue(leader_state, ReadOrigin::Local { token, deadline });
        } else {
            self.reads.unbatched.push(token);
        }
    }

    pub(crate) fn on_read_index(&mut self, from: MemberId, id: u64) {
        if let Some(leader_state) = self.role.as_leader() {
            self.queue(leader_state, ReadOrigin::Remote { member: from, id });
        } else {
            // Its next leader will be asked.
            mark!(RaftReadIndexMisdirected);
        }
    }

    /// A new leader answers its own questions.
    pub(crate) fn on_elected(&mut self) {
        let Some(leader_state) = self.role.as_leader() else { return };
        for request in core::mem::take(&mut self.reads.requests) {
            for token in request.tokens {
                self.queue(leader_state, ReadOrigin::Local { token, deadline: request.deadline });
            }
        }
        for token in core::mem::take(&mut self.reads.unbatched) {
            self.on_read(token);
        }
    }

    /// The answer may be lost.
    pub(crate) fn retry(&mut self) {
        self.reads.is_in_flight = false;
        if self.reads.latest_pending_id().is_some() {
            mark!(RaftReadIndexRepeated);
            self.reads.needs_send = true;
            self.context.schedule_retry();
        }
    }

    /// Refuses reads that have waited too long. Returns the next deadline.
    pub(crate) fn expire(&mut self) -> Time {
        let now = self.context.now;
        let mut next = NEVER;
        let mut expired = Vec::new();
        self.reads.requests.retain_mut(|request| {
            if request.deadline > now {
                next = next.min(request.deadline);
                return true;
            }
            expired.append(&mut request.tokens);
            false
        });
        self.reads.queued.retain(|read| match read.origin {
            ReadOrigin::Local { token, deadline } if deadline <= now => {
                expired.push(token);
                false
            }
            ReadOrigin::Local { deadline, .. } => {
                next = next.min(deadline);
                true
            }
            ReadOrigin::Remote { .. } => true,
        });
        let leader = self.role.leader(self.context.id);
        for token in expired {
            mark!(RaftReadGivenUp);
            self.context.reject(token, RaftError::NotLeader { leader });
        }
        next
    }

    /// Answers the questions whose index the log has reached, and asks the leader the newest.
    pub(crate) fn flush_requests(&mut self) {
        let reads = &mut *self.reads;
        if !reads.unbatched.is_empty() {
            let tokens = core::mem::take(&mut reads.unbatched);
            reads.add_request(self.context.new_deadline(), tokens);
        }
        while let Some(index) = reads.requests.front().and_then(|first| first.index)
            && index <= self.journal.commit()
        {
            let request = reads.requests.pop_front().expect("there is a first");
            let ready = request.tokens.into_iter();
            self.context.outputs.extend(ready.map(|token| RaftOutput::ReadReady { token, index }));
        }
        if reads.needs_send
            && !reads.is_in_flight
            && let Some(leader) = self.role.leader(self.context.id)
            && let Some(id) = reads.latest_pending_id()
        {
            reads.needs_send = false;
            reads.is_in_flight = true;
            self.context.send(self.journal, leader, MessageBody::ReadIndex { id });
            self.context.schedule_retry();
        }
    }

    /// Answers the reads whose round is confirmed.
    pub(crate) fn flush_queued(&mut self) {
        let Some(leader_state) = self.role.as_leader() else { return };
        while leader_state.has_committed_in_term(self.journal)
            && self
                .reads
                .queued
                .front()
                .is_some_and(|read| read.round <= leader_state.confirmed_round)
        {
            let LeaderRead { index, origin, .. } =
                self.reads.queued.pop_front().expect("there is a first read");
            self.context.outputs.push(match origin {
                ReadOrigin::Local { token, .. } => RaftOutput::ReadReady { token, index },
                ReadOrigin::Remote { member, id } => {
                    let body = MessageBody::ReadIndexResponse { id, index };
                    let message = RaftMessage { term: self.journal.term(), body };
                    // An own entry is committed, so the term is durable.
                    RaftOutput::Send { to: member, message, after: None }
                }
            });
        }
    }

    fn queue(&mut self, leader_state: &LeaderState, origin: ReadOrigin) {
        let index = self.journal.commit().max(leader_state.term_start);
        self.reads.queued.push_back(LeaderRead { round: leader_state.round + 1, index, origin });
    }
}

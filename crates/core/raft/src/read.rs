//! Linearizable reads without a log write (ReadIndex; thesis §6.4).
//!
//! A leader may serve a read once it knows that it was still the leader after the read started, and
//! once its state includes everything committed before the read. A heartbeat *round* establishes
//! the first: heartbeats carry an increasing counter, and a quorum of replies to a round confirms
//! all reads queued before the round was sent. The reads of one flush share a round. The second
//! requires a committed entry of the leader's own term (thesis §6.4, step 1).
//!
//! A follower requests the read index from the leader and serves the read from its own state.
//! Request ids are unique, even across restarts, so a reply cannot be mistaken for the reply to a
//! later request. A reply does satisfy all earlier requests, since its index is recent enough for
//! them. After a lost message or a leader change, it is therefore enough to resend the latest
//! request.

use alloc::collections::VecDeque;
use alloc::vec::Vec;

use synod_base::{LogIndex, MemberId, Time, Xoshiro256, mark};

use crate::context::RaftContext;
use crate::deadline::NEVER;
use crate::journal::RaftJournal;
use crate::role::{LeaderState, RoleState};
use crate::{MessageBody, RaftError, RaftMessage, RaftOutput, RaftToken};

/// Reads that wait for a heartbeat round (on the leader) or for the leader's reply (on other
/// members).
#[derive(Debug)]
pub(crate) struct ReadQueue {
    /// Reads on the leader, ordered by round.
    leader_reads: VecDeque<LeaderRead>,
    /// Reads received since the last flush, which will share one request.
    unbatched: Vec<RaftToken>,
    /// Requests to the leader, oldest first.
    requests: VecDeque<ReadIndexRequest>,
    next_id: u64,
    /// Whether the latest request still has to be sent to the current leader.
    needs_send: bool,
    /// Whether a request awaits the leader's reply. Reads that arrive meanwhile share the next
    /// message. If the request or reply is lost, the latest request is sent instead.
    is_in_flight: bool,
}

/// Determines the index that each read must wait for.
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
    /// The index from the leader's reply. The local log may not have reached it yet.
    index: Option<LogIndex>,
}

impl ReadQueue {
    pub(crate) fn new(rng: &mut Xoshiro256) -> Self {
        Self {
            leader_reads: VecDeque::new(),
            unbatched: Vec::new(),
            requests: VecDeque::new(),
            next_id: rng.next_u64(),
            needs_send: false,
            is_in_flight: false,
        }
    }

    /// Returns whether no local or remote read is pending.
    pub(crate) fn is_empty(&self) -> bool {
        self.leader_reads.is_empty() && self.requests.is_empty()
    }

    /// Returns whether queued reads need a new round now. Only one round runs at a time, and reads
    /// that arrive meanwhile share the next. If a round is lost, the next heartbeat replaces it.
    pub(crate) fn needs_round(&self, leader_state: &LeaderState) -> bool {
        self.leader_reads.back().is_some_and(|read| read.round > leader_state.round)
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

    /// Schedules the latest request to be sent to the new leader.
    pub(crate) const fn on_leader_known(&mut self) {
        self.is_in_flight = false;
        self.needs_send = true;
    }

    /// Turns a former leader's local reads into requests for the next leader. Remote reads are
    /// dropped, since their members retry them.
    pub(crate) fn on_stepped_down(&mut self) {
        for read in core::mem::take(&mut self.leader_reads) {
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

    /// Returns the id of the latest request if it has no reply yet.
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
            // The sender will retry with the next leader.
            mark!(RaftReadIndexMisdirected);
        }
    }

    /// Moves a new leader's pending requests into its own queue.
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

    /// Resends the latest request, whose reply may be lost.
    pub(crate) fn retry(&mut self) {
        self.reads.is_in_flight = false;
        if self.reads.latest_pending_id().is_some() {
            mark!(RaftReadIndexRepeated);
            self.reads.needs_send = true;
            self.context.schedule_retry();
        }
    }

    /// Rejects the reads whose deadline has passed. Returns the next deadline.
    pub(crate) fn expire(&mut self) -> Time {
        let now = self.context.now;
        let mut next_deadline = NEVER;
        let mut expired = Vec::new();
        self.reads.requests.retain_mut(|request| {
            if request.deadline > now {
                next_deadline = next_deadline.min(request.deadline);
                return true;
            }
            expired.append(&mut request.tokens);
            false
        });
        self.reads.leader_reads.retain(|read| match read.origin {
            ReadOrigin::Local { token, deadline } if deadline <= now => {
                expired.push(token);
                false
            }
            ReadOrigin::Local { deadline, .. } => {
                next_deadline = next_deadline.min(deadline);
                true
            }
            ReadOrigin::Remote { .. } => true,
        });
        let leader = self.role.leader(self.context.id);
        for token in expired {
            mark!(RaftReadAborted);
            self.context.reject(token, RaftError::NotLeader { leader });
        }
        next_deadline
    }

    /// Completes the requests whose index is committed locally, and sends the latest request to the
    /// leader.
    pub(crate) fn flush_requests(&mut self) {
        let reads = &mut *self.reads;
        if !reads.unbatched.is_empty() {
            let tokens = core::mem::take(&mut reads.unbatched);
            reads.add_request(self.context.new_deadline(), tokens);
        }
        while let Some(index) = reads.requests.front().and_then(|first| first.index)
            && index <= self.journal.commit()
        {
            let request = reads.requests.pop_front().expect("queue is not empty");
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

    /// Completes the reads whose round is confirmed.
    pub(crate) fn flush_leader_reads(&mut self) {
        let Some(leader_state) = self.role.as_leader() else { return };
        while leader_state.has_committed_in_term(self.journal)
            && self
                .reads
                .leader_reads
                .front()
                .is_some_and(|read| read.round <= leader_state.confirmed_round)
        {
            let LeaderRead { index, origin, .. } =
                self.reads.leader_reads.pop_front().expect("there is a first read");
            self.context.outputs.push(match origin {
                ReadOrigin::Local { token, .. } => RaftOutput::ReadReady { token, index },
                ReadOrigin::Remote { member, id } => {
                    let body = MessageBody::ReadIndexResponse { id, index };
                    let message = RaftMessage { term: self.journal.term(), body };
                    // An entry of this term is committed, so the term is durable.
                    RaftOutput::Send { to: member, message, after: None }
                }
            });
        }
    }

    fn queue(&mut self, leader_state: &LeaderState, origin: ReadOrigin) {
        let index = self.journal.commit().max(leader_state.term_start);
        self.reads.leader_reads.push_back(LeaderRead {
            round: leader_state.round + 1,
            index,
            origin,
        });
    }
}

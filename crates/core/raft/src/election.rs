//! Leader election (Raft §5.2, §5.4.1), with pre-vote and check-quorum (thesis §9.6, §6.2).
//!
//! A member that loses contact with the leader first runs a pre-vote for the next term without
//! entering it. A partitioned member therefore cannot return with a higher term and disrupt the
//! cluster. A voter with a live leader grants neither pre-votes nor votes, except during a
//! leadership transfer. A leader that reaches no quorum for an election timeout steps down, so that
//! one-way links cannot sustain a leader that receives no replies.

use core::time::Duration;

use synod_base::{LogPosition, MemberId, Term, mark};

use crate::context::RaftContext;
use crate::journal::RaftJournal;
use crate::read::ReadQueue;
use crate::role::{FollowerState, LeaderState, RoleState, VoteTally};
use crate::timers::RaftTimer;
use crate::{EntryPayload, MessageBody, RaftMessage, RaftOutput};

/// Runs elections. This is the only handler that changes the member's role.
pub(crate) struct ElectionHandler<'a> {
    pub(crate) role: &'a mut RoleState,
    /// The time to wait for a leader: between one and two election timeouts.
    pub(crate) randomized_timeout: &'a mut Duration,
    /// Pending reads, which a leader requeues when it steps down.
    pub(crate) reads: &'a mut ReadQueue,
    pub(crate) journal: &'a mut RaftJournal,
    pub(crate) context: &'a mut RaftContext,
}

/// Whether a step has made the member the leader.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[must_use]
pub(crate) enum ElectionOutcome {
    Elected,
    NotElected,
}

/// The result of checking a peer's claim to lead the current term.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[must_use]
pub(crate) enum LeaderClaim {
    /// The term has another leader.
    Invalid,
    /// The member follows that peer already.
    Known,
    /// The member follows that peer from now on.
    New,
}

impl ElectionHandler<'_> {
    /// Starts the election timer. A sole voter campaigns immediately.
    pub(crate) fn start(&mut self) -> ElectionOutcome {
        self.reset_election_timer();
        if self.journal.membership().is_only_voter(self.context.id) && self.can_campaign() {
            return self.pre_campaign();
        }
        ElectionOutcome::NotElected
    }

    pub(crate) fn on_election_timeout(&mut self) -> ElectionOutcome {
        if self.role.as_leader().is_some() {
            return ElectionOutcome::NotElected;
        }
        self.reset_election_timer();
        if !self.can_campaign() {
            self.step_down();
            return ElectionOutcome::NotElected;
        }
        self.pre_campaign()
    }

    pub(crate) fn on_pre_vote(&mut self, from: MemberId, term: Term, last: LogPosition) {
        if self.grants_pre_vote(term, last) {
            let message =
                RaftMessage { term, body: MessageBody::PreVoteResponse { granted: true } };
            let after = self.journal.term_ticket();
            self.context.outputs.push(RaftOutput::Send { to: from, message, after });
        } else {
            mark!(RaftPreVoteRefused);
            self.context.send(self.journal, from, MessageBody::PreVoteResponse { granted: false });
        }
    }

    pub(crate) fn on_pre_vote_granted(&mut self, from: MemberId, term: Term) -> ElectionOutcome {
        match self.role {
            RoleState::PreCandidate(votes) if term == self.journal.term().next() => {
                votes.grant(from);
                if votes.is_won(self.journal.membership()) {
                    return self.campaign(false);
                }
            }
            _ => mark!(RaftMessageStale),
        }
        ElectionOutcome::NotElected
    }

    /// Handles a rejection in the current term. One from a newer term has already ended the
    /// campaign.
    pub(crate) fn on_pre_vote_rejected(&mut self, from: MemberId) {
        if let RoleState::PreCandidate(votes) = self.role {
            votes.reject(from);
            self.step_down_if_lost();
        }
    }

    pub(crate) fn on_request_vote(&mut self, from: MemberId, last: LogPosition) {
        let can_vote = match self.journal.vote() {
            Some(vote) => vote == from,
            None => self.role.leader(self.context.id).is_none(),
        };
        // Do not check that this member is a voter: it may not have learned of its promotion yet.
        if !(can_vote && self.is_up_to_date(last)) {
            mark!(RaftVoteRefused);
            return self.context.send(
                self.journal,
                from,
                MessageBody::VoteResponse { granted: false },
            );
        }
        if self.journal.vote().is_none() {
            self.journal.vote_for(from);
        }
        self.reset_election_timer();
        self.context.send(self.journal, from, MessageBody::VoteResponse { granted: true });
    }

    pub(crate) fn on_vote_response(&mut self, from: MemberId, granted: bool) -> ElectionOutcome {
        match self.role {
            RoleState::Candidate(votes) if granted => {
                votes.grant(from);
                if votes.is_won(self.journal.membership()) {
                    return self.become_leader();
                }
            }
            RoleState::Candidate(votes) => {
                votes.reject(from);
                self.step_down_if_lost();
            }
            _ => mark!(RaftMessageStale),
        }
        ElectionOutcome::NotElected
    }

    /// Handles a leadership transfer to this member.
    pub(crate) fn on_timeout_now(&mut self, from: MemberId) -> ElectionOutcome {
        match self.role {
            RoleState::Follower(follower_state) if follower_state.leader == Some(from) => {
                // The leader repeats `TimeoutNow` with each heartbeat until it aborts the transfer.
                follower_state.transfer_deadline =
                    Some(self.context.now + self.context.reply_timeout());
                self.campaign_if_durable()
            }
            _ => {
                mark!(RaftMessageStale);
                ElectionOutcome::NotElected
            }
        }
    }

    /// Starts a transfer's campaign if it was waiting for the log to become durable.
    pub(crate) fn on_durable(&mut self) -> ElectionOutcome {
        let is_transfer_target = matches!(self.role, RoleState::Follower(follower_state)
            if follower_state.transfer_deadline.is_some_and(|deadline| self.context.now < deadline));
        if is_transfer_target { self.campaign_if_durable() } else { ElectionOutcome::NotElected }
    }

    /// Follows `leader` and restarts the election timer, unless the current term has another
    /// leader.
    pub(crate) fn follow(&mut self, leader: MemberId) -> LeaderClaim {
        let claim = match self.role {
            RoleState::Follower(follower_state) if follower_state.leader == Some(leader) => {
                follower_state.last_contact = self.context.now;
                LeaderClaim::Known
            }
            RoleState::Follower(FollowerState { leader: Some(_), .. }) | RoleState::Leader(_) => {
                return LeaderClaim::Invalid;
            }
            RoleState::Candidate(_) | RoleState::Follower(_) | RoleState::PreCandidate(_) => {
                mark!(RaftLeaderFollowed);
                *self.role = RoleState::Follower(FollowerState {
                    leader: Some(leader),
                    last_contact: self.context.now,
                    transfer_deadline: None,
                });
                LeaderClaim::New
            }
        };
        self.context.start_timer(RaftTimer::Election, *self.randomized_timeout);
        claim
    }

    /// Enters a newer term as a follower.
    pub(crate) fn enter_term(&mut self, term: Term) {
        self.journal.enter_term(term);
        let was_follower = matches!(self.role, RoleState::Follower(_));
        self.step_down();
        // A follower's timer keeps running: a higher term alone does not mean that there is a
        // leader.
        if !was_follower || !self.context.timers.is_set(RaftTimer::Election) {
            self.reset_election_timer();
        }
    }

    /// Resigns if the leader has not reached a quorum within an election timeout.
    pub(crate) fn check_quorum(&mut self) {
        if !self.role.is_confirmed_leader(self.journal, self.context) {
            mark!(RaftAuthorityLost);
            self.resign();
        }
    }

    /// Gives up leadership or a campaign, and waits for a leader.
    pub(crate) fn resign(&mut self) {
        self.step_down();
        self.reset_election_timer();
    }

    /// Returns whether this member is the leader or has had recent contact with the leader.
    pub(crate) fn has_live_leader(&self) -> bool {
        match &*self.role {
            RoleState::Follower(follower_state) => {
                follower_state.leader.is_some()
                    && self.context.is_recent(follower_state.last_contact)
            }
            RoleState::Leader(_) => true,
            RoleState::Candidate(_) | RoleState::PreCandidate(_) => false,
        }
    }

    fn grants_pre_vote(&self, term: Term, last: LogPosition) -> bool {
        term > self.journal.term() && !self.has_live_leader() && self.is_up_to_date(last)
    }

    /// Returns whether the candidate's log has every entry that this member may have acknowledged.
    fn is_up_to_date(&self, candidate_last: LogPosition) -> bool {
        let local_last = self.journal.last().max(self.journal.lost_up_to());
        candidate_last >= local_last
    }

    /// Returns whether this member considers itself a voter and has every entry that it may have
    /// acknowledged.
    fn can_campaign(&self) -> bool {
        // A member may campaign until its removal is known to be committed (thesis §4.2.2), since
        // it may hold the only copy of that entry.
        let memberships = [self.journal.membership(), self.journal.committed_membership()];
        let is_voter = memberships.iter().any(|membership| membership.is_voter(self.context.id));
        is_voter && self.journal.last() >= self.journal.lost_up_to()
    }

    /// Starts a pre-vote.
    fn pre_campaign(&mut self) -> ElectionOutcome {
        self.step_down();
        let votes = VoteTally::new(self.context.id);
        if votes.is_won(self.journal.membership()) {
            return self.campaign(false);
        }
        mark!(RaftPreCampaign);
        *self.role = RoleState::PreCandidate(votes);
        let body = MessageBody::PreVote { last: self.journal.last() };
        self.send_to_voters(&RaftMessage { term: self.journal.term().next(), body });
        ElectionOutcome::NotElected
    }

    /// Campaigns as the target of a transfer, but only once the whole log is durable and can no
    /// longer be lost.
    fn campaign_if_durable(&mut self) -> ElectionOutcome {
        if self.journal.durable() == self.journal.last().index && self.can_campaign() {
            mark!(RaftTransferCampaign);
            return self.campaign(true);
        }
        ElectionOutcome::NotElected
    }

    /// Enters the next term and requests votes.
    fn campaign(&mut self, is_transfer: bool) -> ElectionOutcome {
        self.resign();
        self.journal.enter_term(self.journal.term().next());
        self.journal.vote_for(self.context.id);
        // The candidate's own vote counts immediately, because no message of this term is sent
        // before the vote is durable.
        let votes = VoteTally::new(self.context.id);
        if votes.is_won(self.journal.membership()) {
            return self.become_leader();
        }
        mark!(RaftCampaign);
        *self.role = RoleState::Candidate(votes);
        let body = MessageBody::RequestVote { last: self.journal.last(), is_transfer };
        self.send_to_voters(&RaftMessage { term: self.journal.term(), body });
        ElectionOutcome::NotElected
    }

    fn step_down_if_lost(&mut self) {
        if let RoleState::Candidate(votes) | RoleState::PreCandidate(votes) = self.role
            && votes.is_lost(self.journal.membership())
        {
            mark!(RaftCampaignLost);
            self.step_down();
        }
    }

    fn become_leader(&mut self) -> ElectionOutcome {
        mark!(RaftElected);
        self.context.timers.clear(RaftTimer::Election);
        let mut leader_state = LeaderState::new(self.journal, self.context);
        leader_state.append(self.journal, EntryPayload::Noop);
        *self.role = RoleState::Leader(leader_state);
        ElectionOutcome::Elected
    }

    /// Becomes a follower without a leader.
    fn step_down(&mut self) {
        let role = core::mem::replace(self.role, RoleState::Follower(FollowerState::default()));
        self.context.timers.clear(RaftTimer::Heartbeat);
        if role.as_leader().is_some() {
            mark!(RaftSteppedDown);
            self.reads.on_stepped_down();
        }
    }

    /// Restarts the election timer with a new random timeout.
    fn reset_election_timer(&mut self) {
        let timeout = self.context.options.election_timeout;
        let nanos = u64::try_from(timeout.as_nanos()).unwrap_or(u64::MAX / 4).max(1);
        *self.randomized_timeout = timeout + Duration::from_nanos(self.context.rng.below(nanos));
        self.context.start_timer(RaftTimer::Election, *self.randomized_timeout);
    }

    fn send_to_voters(&mut self, message: &RaftMessage) {
        let (membership, after) = (self.journal.membership(), self.journal.term_ticket());
        for to in membership.members() {
            if to != self.context.id && membership.is_voter(to) {
                self.context.outputs.push(RaftOutput::Send { to, message: message.clone(), after });
            }
        }
    }
}

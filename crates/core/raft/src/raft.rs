//! The member as a value: its state, what goes in, and what comes out.
//!
//! The sub-protocols live in files of their own, and none of them knows this one. Here each input
//! finds its handler, each handler is lent what it needs, and what one sub-protocol decides reaches the
//! others that it concerns.

#![expect(
    clippy::redundant_closure_for_method_calls,
    reason = "a method's path fits one lifetime of its handler, and a closure fits all"
)]

use core::iter;
use core::time::Duration;

use synod_base::{Bytes, LogIndex, LogPosition, MemberId, Ticket, Time, checksum, mark};

use crate::apply::ApplyWindow;
use crate::context::RaftContext;
use crate::election::{ElectionHandler, ElectionOutcome, LeaderClaim};
use crate::follower::{FollowerHandler, is_valid_append};
use crate::forward::{self, ProposalForwarder, ProposalQueue};
use crate::journal::{COUNTER_MAX, RaftJournal};
use crate::membership_change::{ChangeHandler, ChangeTracker};
use crate::read::{ReadIndexHandler, ReadQueue};
use crate::replication::Replicator;
use crate::role::{FollowerState, LeaderState, RoleState};
use crate::snapshot_receive::{SnapshotChunkHandler, SnapshotReceiveState, is_valid_chunk};
use crate::timers::RaftTimer;
use crate::transfer::{LeadershipTransfer, TransferHandler};
use crate::{
    AppendOutcome, CommitConflict, LogEntry, Membership, MessageBody, ProgressView, RaftError,
    RaftInput, RaftMessage, RaftOptions, RaftOutput, RaftOutputs, RaftRole, RaftStatus, RaftToken,
    RestoredState, SnapshotMeta, commit,
};

/// One member of a Raft cluster.
#[derive(Debug)]
pub struct Raft {
    context: RaftContext,
    journal: RaftJournal,
    role: RoleState,
    randomized_timeout: Duration,
    proposals: ProposalQueue,
    reads: ReadQueue,
    changes: ChangeTracker,
    transfer: LeadershipTransfer,
    receive_state: SnapshotReceiveState,
    apply_window: ApplyWindow,
    commit_conflict: Option<CommitConflict>,
}

impl Raft {
    /// A member as its disk remembers it. The only voter of a cluster leads at once.
    ///
    /// # Panics
    /// When what was restored contradicts itself: a gap in the log, or an entry of a term that the
    /// hard state does not know.
    #[must_use]
    pub fn open(
        now: Time,
        options: RaftOptions,
        seed: u64,
        restored: RestoredState,
    ) -> (Self, RaftOutputs) {
        let base = restored.snapshot.as_ref().map_or(LogPosition::ZERO, |meta| meta.position);
        Self::open_at(now, options, seed, restored, base)
    }

    /// As [`open`](Self::open), with a state machine that has come further than the snapshot: to `base`,
    /// a committed entry. What was restored of the log and the membership begins there.
    ///
    /// # Panics
    /// As `open`.
    #[must_use]
    pub fn open_at(
        now: Time,
        options: RaftOptions,
        seed: u64,
        restored: RestoredState,
        base: LogPosition,
    ) -> (Self, RaftOutputs) {
        let mut context = RaftContext::new(restored.id, options, seed, now);
        let mut raft = Self {
            journal: RaftJournal::open(restored, base),
            role: RoleState::Follower(FollowerState::default()),
            randomized_timeout: options.election_timeout,
            reads: ReadQueue::new(&mut context.rng),
            proposals: ProposalQueue::new(&mut context.rng),
            changes: ChangeTracker::default(),
            transfer: LeadershipTransfer::default(),
            receive_state: SnapshotReceiveState::new(),
            apply_window: ApplyWindow::new(base.index),
            commit_conflict: None,
            context,
        };
        raft.step_election(|election| election.start());
        let outputs = raft.flush(now);
        (raft, outputs)
    }

    /// An earlier life knew this entry to be committed. No leader makes the member drop it. It is applied only
    /// when a leader confirms it.
    pub fn restore_commit(&mut self, committed: LogPosition) {
        self.journal.restore_commit(committed);
    }

    /// The first leader that was seen to lack committed entries. Its message was dropped, and the member is to be
    /// stopped: the cluster has lost writes.
    #[must_use]
    pub const fn commit_conflict(&self) -> Option<CommitConflict> {
        self.commit_conflict
    }

    /// Takes one input and does what follows from it: [`take`](Self::handle), then
    /// [`flush`](Self::flush).
    pub fn step(&mut self, now: Time, input: RaftInput) -> RaftOutputs {
        self.handle(now, input);
        self.flush(now)
    }

    /// Takes an input. What follows from it comes with the next [`flush`](Self::flush): commands
    /// taken together share one write and one message per follower.
    ///
    /// # Panics
    /// When a report is about something that was never asked for, or an invariant of Raft is
    /// broken. What a peer says never panics.
    pub fn handle(&mut self, now: Time, input: RaftInput) {
        self.context.now = self.context.now.max(now);
        match input {
            RaftInput::Applied { index } => {
                if self.apply_window.on_applied(index) {
                    self.compact();
                }
            }
            RaftInput::ChangeMembership { token, change } => match self.change_handler() {
                Some(mut handler) => handler.on_change(token, &change),
                None => self.reject_as_not_leader(token),
            },
            RaftInput::Durable { ticket } => self.on_durable(ticket),
            RaftInput::Propose { token, command } => self.forwarder().on_propose(token, command),
            RaftInput::ProposeLocal { command } => self.forwarder().on_propose_local(command),
            RaftInput::Read { token } => self.read_handler().on_read(token),
            RaftInput::Receive { from, message } => self.on_message(from, message),
            RaftInput::SnapshotChunk { to, snapshot, offset, bytes } => {
                if let Some(mut replicator) = self.replicator() {
                    replicator.on_chunk_read(to, snapshot, offset, bytes);
                }
            }
            RaftInput::SnapshotCreated { snapshot } => self.on_snapshot_created(snapshot),
            RaftInput::SnapshotProgress { snapshot, stored_bytes } => {
                self.snapshot_receiver().on_progress(snapshot, stored_bytes)
            }
            RaftInput::SnapshotReceived { snapshot, is_intact } => {
                self.on_snapshot_received(snapshot, is_intact);
            }
            RaftInput::SnapshotWriteFailed { until } => self.receive_state.pause_until(until),
            RaftInput::Timeout => self.on_timeout(),
            RaftInput::TransferLeadership { token, to } => match self.transfer_handler() {
                Some(mut handler) => handler.on_transfer(token, to),
                None => self.reject_as_not_leader(token),
            },
        }
    }

    /// What is to be done after the inputs taken since the last time, in order.
    #[must_use]
    pub fn flush(&mut self, now: Time) -> RaftOutputs {
        self.context.now = self.context.now.max(now);
        self.advance_commit();
        self.forwarder().flush();
        let mut outputs = RaftOutputs::new();
        // Messages name the ticket that is given out here. So whatever appends, or changes term or vote,
        // comes before, and what comes after only reads the log and sends.
        outputs.extend(self.journal.take_persist().map(RaftOutput::Persist));
        self.read_handler().flush_requests();
        self.flush_as_leader();
        outputs.append(&mut self.context.outputs);
        self.apply_committed(&mut outputs);
        // A member that has nothing to wait for is not to be woken.
        if self.proposals.is_empty() && self.reads.is_empty() {
            self.context.timers.clear(RaftTimer::Deadline);
        }
        outputs
    }

    /// When to pass [`RaftInput::Timeout`], if nothing else happens before.
    #[must_use]
    pub fn next_timeout(&self) -> Option<Time> {
        self.context.timers.next()
    }

    /// The state at a glance.
    #[must_use]
    pub fn status(&self) -> RaftStatus {
        let journal = &self.journal;
        RaftStatus {
            id: self.context.id,
            role: self.role(),
            term: journal.term(),
            vote: journal.vote(),
            leader: self.leader(),
            commit: journal.commit(),
            applied: self.apply_window.applied(),
            last: journal.last(),
            durable: journal.durable(),
            first_retained: journal.log().base().index.next(),
            snapshot: journal.snapshot_position(),
            lost_up_to: journal.lost_up_to(),
            is_confirmed_leader: self.role.is_confirmed_leader(journal, &self.context),
            needs_snapshot: self.role.as_leader().is_some_and(LeaderState::needs_snapshot),
        }
    }

    /// What the member is at present, without the rest of its [`status`](Self::status).
    #[must_use]
    pub fn role(&self) -> RaftRole {
        match &self.role {
            RoleState::Candidate(_) => RaftRole::Candidate,
            RoleState::Follower(_) => RaftRole::Follower,
            RoleState::Leader(_) => RaftRole::Leader,
            RoleState::PreCandidate(_) => RaftRole::PreCandidate,
        }
    }

    /// The membership that counts: that of the newest entry that has one, committed or not.
    #[must_use]
    pub fn membership(&self) -> &Membership {
        self.journal.membership()
    }

    /// The newest membership that is known to be committed: while a change is not, members that go
    /// by the older one may still be needed.
    #[must_use]
    pub fn committed_membership(&self) -> &Membership {
        self.journal.committed_membership()
    }

    /// An entry that is in memory.
    #[must_use]
    pub fn entry(&self, index: LogIndex) -> Option<&LogEntry> {
        self.journal.log().entry(index)
    }

    /// The position at an index, if it is in memory or just before.
    #[must_use]
    pub fn position_of(&self, index: LogIndex) -> Option<LogPosition> {
        self.journal.log().position_of(index)
    }

    /// What a leader knows of the other members, ascending; nothing on others.
    pub fn progress(&self) -> impl Iterator<Item = (MemberId, ProgressView)> {
        let others =
            self.role.as_leader().into_iter().flat_map(|leader_state| leader_state.progress.iter());
        others.map(|(member, progress)| (member, progress.view()))
    }

    /// Whether a command of this length would get a place in the log at once. Only a leader's does,
    /// unless too much is uncommitted or leadership is being handed over.
    #[must_use]
    pub fn can_append(&self, len: usize) -> bool {
        forward::can_append(&self.role, self.transfer.is_pending(), &self.context.options, len)
    }
}

/// Messages.
impl Raft {
    fn on_message(&mut self, from: MemberId, RaftMessage { term, body }: RaftMessage) {
        if from == self.context.id || term.get() > COUNTER_MAX {
            mark!(RaftMessageAbsurd);
            return;
        }
        let current_term = self.journal.term();
        match body {
            // These two speak of a term that nobody has entered yet.
            MessageBody::PreVote { last } => self.election_handler().on_pre_vote(from, term, last),
            MessageBody::PreVoteResponse { granted: true } => {
                self.step_election(|election| election.on_pre_vote_granted(from, term));
            }
            MessageBody::RequestVote { is_transfer: false, .. }
                if term > current_term && self.election_handler().has_live_leader() =>
            {
                mark!(RaftVoteIgnoredLeaderAlive);
            }
            body if term < current_term => self.on_stale_message(from, &body),
            body => {
                if term > current_term {
                    mark!(RaftTermOvertaken);
                    self.election_handler().enter_term(term);
                }
                self.on_current_term_message(from, body);
            }
        }
    }

    fn on_current_term_message(&mut self, from: MemberId, body: MessageBody) {
        match body {
            MessageBody::AppendEntries { prev, entries, commit, fully_replicated, round } => {
                if let Some(mut follower) = self.follower_if_valid(from, prev, &entries) {
                    follower.on_append_entries(prev, entries, (commit, fully_replicated), round);
                }
            }
            MessageBody::AppendResponse { outcome, round } => match self.replicator() {
                Some(mut replicator) => replicator.on_append_response(from, outcome, round),
                None => mark!(RaftMessageStale),
            },
            MessageBody::Committed { last } => {
                if let Some(mut follower) = self.follower_if_valid(from, last, &[]) {
                    follower.on_committed(last);
                }
            }
            MessageBody::Forward { stream, first, commands } => {
                self.forwarder().on_forward(from, stream, first, commands);
            }
            MessageBody::ForwardMissing { stream, next } => {
                self.forwarder().on_forward_missing(stream, next);
            }
            MessageBody::PreVote { .. }
            | MessageBody::Records { .. }
            | MessageBody::RecordsWanted { .. } => {}
            MessageBody::PreVoteResponse { .. } => {
                self.election_handler().on_pre_vote_rejected(from)
            }
            MessageBody::ReadIndex { id } => self.read_handler().on_read_index(from, id),
            MessageBody::ReadIndexResponse { id, index } => {
                self.reads.on_read_index_response(id, index)
            }
            MessageBody::RequestVote { last, .. } => {
                self.election_handler().on_request_vote(from, last)
            }
            MessageBody::SnapshotChunk { snapshot, offset, digest, bytes } => {
                self.on_snapshot_chunk(from, snapshot, offset, digest, bytes);
            }
            MessageBody::SnapshotResponse { snapshot, next, is_done } => {
                if let Some(mut replicator) = self.replicator() {
                    replicator.on_snapshot_response(from, snapshot, next, is_done);
                }
            }
            MessageBody::TimeoutNow => self.step_election(|election| election.on_timeout_now(from)),
            MessageBody::VoteResponse { granted } => {
                self.step_election(|election| election.on_vote_response(from, granted));
            }
        }
    }

    /// A message of a term that is over. Whoever acts in it is told, so that a member that is ahead
    /// for whatever reason does not stay alone with its term.
    fn on_stale_message(&mut self, from: MemberId, body: &MessageBody) {
        match body {
            MessageBody::AppendEntries { .. } | MessageBody::SnapshotChunk { .. } => {
                mark!(RaftStaleLeaderTold);
                let hint = self.journal.last();
                let outcome =
                    AppendOutcome::Mismatch { prev: hint.index, hint, has_lost_entries: false };
                self.context.send(
                    &self.journal,
                    from,
                    MessageBody::AppendResponse { outcome, round: 0 },
                );
            }
            MessageBody::RequestVote { .. } => {
                self.context.send(
                    &self.journal,
                    from,
                    MessageBody::VoteResponse { granted: false },
                );
            }
            _ => mark!(RaftMessageStale),
        }
    }

    fn on_snapshot_chunk(
        &mut self,
        from: MemberId,
        snapshot: SnapshotMeta,
        offset: u64,
        digest: u64,
        bytes: Bytes,
    ) {
        if !is_valid_chunk(&snapshot, offset, &bytes, self.journal.term()) {
            mark!(RaftMessageAbsurd);
        } else if checksum(offset, &bytes) != digest || !self.follow(from) {
            mark!(RaftChunkDamaged);
        } else if !self.detect_commit_conflict(from, [snapshot.position]) {
            self.snapshot_receiver().on_chunk(snapshot, offset, bytes);
        }
    }

    /// Whether these positions of the leader's log contradict what is committed. If so, that is noted.
    fn detect_commit_conflict(
        &mut self,
        leader: MemberId,
        positions: impl IntoIterator<Item = LogPosition>,
    ) -> bool {
        let conflict = CommitConflict::find(&self.journal, leader, positions);
        self.commit_conflict = self.commit_conflict.or(conflict);
        conflict.is_some()
    }
}

/// What concerns several sub-protocols.
impl Raft {
    fn on_timeout(&mut self) {
        while let Some(timer) = self.context.timers.take_due(self.context.now) {
            match timer {
                RaftTimer::Deadline => {
                    let next = self.forwarder().expire().min(self.read_handler().expire());
                    self.context.schedule_expiry(next);
                }
                RaftTimer::Election => {
                    self.step_election(|election| election.on_election_timeout())
                }
                RaftTimer::Heartbeat => self.on_heartbeat_timeout(),
                RaftTimer::Retry => {
                    self.forwarder().check_for_loss();
                    self.read_handler().retry();
                }
                RaftTimer::Transfer => self.transfer.on_transfer_timeout(&mut self.context),
            }
        }
    }

    fn on_heartbeat_timeout(&mut self) {
        self.election_handler().check_quorum();
        if let Some(mut replicator) = self.replicator() {
            replicator.on_heartbeat_timeout();
            self.transfer.retry();
        }
    }

    fn on_durable(&mut self, ticket: Ticket) {
        self.journal.on_durable(ticket);
        match self.role.as_leader_mut() {
            Some(leader_state) => leader_state.needs_commit_check = true,
            None => self.step_election(|election| election.on_durable()),
        }
        self.compact();
    }

    fn on_snapshot_created(&mut self, snapshot: SnapshotMeta) {
        assert!(
            snapshot.position.index <= self.apply_window.applied(),
            "a snapshot holds what was applied"
        );
        if self.journal.on_snapshot_created(snapshot) {
            self.compact();
        }
    }

    fn on_snapshot_received(&mut self, snapshot: LogPosition, is_intact: bool) {
        let Some(meta) = self.snapshot_receiver().on_received(snapshot, is_intact) else { return };
        let len = meta.len;
        if snapshot.index > self.journal.commit() {
            self.install_snapshot(meta);
        }
        self.snapshot_receiver().send_done(snapshot, len);
    }

    fn install_snapshot(&mut self, snapshot: SnapshotMeta) {
        assert!(self.role.as_leader().is_none(), "a leader receives no snapshot");
        let is_log_kept = self.journal.install_snapshot(snapshot.clone());
        if !is_log_kept {
            self.changes.on_log_replaced(&self.journal, &mut self.context);
        }
        self.apply_window.on_snapshot(snapshot.position.index);
        self.forwarder().on_snapshot_installed(snapshot.position.term);
        self.changes.on_committed(&self.journal, &mut self.context);
        self.context.outputs.push(RaftOutput::InstallSnapshot { snapshot });
    }

    /// Takes a step of an election, and takes office if that step wins it.
    fn step_election(&mut self, step: impl FnOnce(&mut ElectionHandler<'_>) -> ElectionOutcome) {
        if step(&mut self.election_handler()) == ElectionOutcome::Elected {
            self.receive_state.discard();
            self.on_leader_known(self.context.id);
            self.read_handler().on_elected();
            self.replicator().expect("it was elected").send_heartbeats();
        }
    }

    /// The leader of the present term was heard. Returns false when that cannot be.
    fn follow(&mut self, leader: MemberId) -> bool {
        let claim = self.election_handler().follow(leader);
        if claim == LeaderClaim::New {
            self.on_leader_known(leader);
        }
        claim != LeaderClaim::Invalid
    }

    fn on_leader_known(&mut self, leader: MemberId) {
        self.reads.on_leader_known();
        self.transfer.on_leader_known(leader, &mut self.context);
    }

    fn advance_commit(&mut self) {
        if let Some(leader_state) = self.role.as_leader_mut()
            && commit::advance(self.context.id, leader_state, &mut self.journal)
            && let Some(mut handler) = self.change_handler()
        {
            handler.on_committed();
        }
    }

    fn flush_as_leader(&mut self) {
        let Some(leader_state) = self.role.as_leader() else { return };
        if self.reads.needs_round(leader_state)
            && let Some(mut replicator) = self.replicator()
        {
            replicator.start_round();
        }
        self.read_handler().flush_queued();
        if let Some(mut replicator) = self.replicator() {
            replicator.flush();
        }
        if let Some(mut handler) = self.transfer_handler() {
            handler.flush();
        }
        if self.change_handler().is_some_and(|mut handler| handler.retire_if_removed()) {
            self.election_handler().resign();
        }
    }

    fn apply_committed(&mut self, outputs: &mut RaftOutputs) {
        let until = self.journal.commit().min(self.journal.durable());
        while let Some(entries) =
            self.apply_window.next_batch(until, self.journal.log(), &self.context.options)
        {
            entries.iter().for_each(|entry| self.proposals.on_entry(entry));
            outputs.push(RaftOutput::Apply { entries });
        }
    }

    fn compact(&mut self) {
        let retain_after =
            self.role.as_leader().and_then(|leader_state| leader_state.retain_after(&self.context));
        self.journal.compact(self.apply_window.applied(), retain_after, &self.context.options);
    }

    fn reject_as_not_leader(&mut self, token: RaftToken) {
        self.context.reject(token, RaftError::NotLeader { leader: self.leader() });
    }

    const fn leader(&self) -> Option<MemberId> {
        self.role.leader(self.context.id)
    }
}

/// The handlers, each with what it borrows. Only a leader has a changer, a handover and a replicator.
impl Raft {
    const fn election_handler(&mut self) -> ElectionHandler<'_> {
        let Self { role, randomized_timeout, reads, journal, context, .. } = self;
        ElectionHandler { role, randomized_timeout, reads, journal, context }
    }

    /// Follows the sender of these entries, unless no leader can have sent them.
    fn follower_if_valid(
        &mut self,
        leader: MemberId,
        prev: LogPosition,
        entries: &[LogEntry],
    ) -> Option<FollowerHandler<'_>> {
        let positions = iter::once(prev).chain(entries.iter().map(|entry| entry.position));
        if !is_valid_append(prev, entries, self.journal.term())
            || !self.follow(leader)
            || self.detect_commit_conflict(leader, positions)
        {
            mark!(RaftMessageAbsurd);
            return None;
        }
        let Self { changes, journal, context, .. } = self;
        Some(FollowerHandler { leader, changes, journal, context })
    }

    const fn forwarder(&mut self) -> ProposalForwarder<'_> {
        let Self { proposals, role, transfer, journal, context, .. } = self;
        ProposalForwarder {
            proposals,
            role,
            is_transferring: transfer.is_pending(),
            journal,
            context,
        }
    }

    const fn read_handler(&mut self) -> ReadIndexHandler<'_> {
        let Self { reads, role, journal, context, .. } = self;
        ReadIndexHandler { reads, role, journal, context }
    }

    const fn snapshot_receiver(&mut self) -> SnapshotChunkHandler<'_> {
        let leader = self.leader();
        let Self { receive_state, journal, context, .. } = self;
        SnapshotChunkHandler { receive_state, leader, journal, context }
    }

    fn change_handler(&mut self) -> Option<ChangeHandler<'_>> {
        let Self { changes, role, transfer, journal, context, .. } = self;
        let (leader_state, is_transferring) = (role.as_leader_mut()?, transfer.is_pending());
        Some(ChangeHandler { changes, leader_state, is_transferring, journal, context })
    }

    fn transfer_handler(&mut self) -> Option<TransferHandler<'_>> {
        let Self { transfer, role, journal, context, .. } = self;
        Some(TransferHandler { transfer, leader_state: role.as_leader()?, journal, context })
    }

    fn replicator(&mut self) -> Option<Replicator<'_>> {
        let Self { role, journal, context, .. } = self;
        Some(Replicator { leader_state: role.as_leader_mut()?, journal, context })
    }
}

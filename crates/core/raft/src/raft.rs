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

use crate::apply::Applying;
use crate::change::{Changer, Changes};
use crate::context::Context;
use crate::election::{Claim, Elector, Outcome};
use crate::following::{Follower, is_sound};
use crate::forward::{self, Forwarder, Proposals};
use crate::journal::{Journal, NUMBER_MAX};
use crate::read::{ReadIndex, Reads};
use crate::replication::Replicator;
use crate::role::{Following, Leading, RoleState};
use crate::snapshot_receive::{Receiver, Receiving, is_credible};
use crate::timers::Timer;
use crate::transfer::{Handover, Transfer};
use crate::{
    AppendOutcome, Body, Denial, Entry, Input, Membership, Message, Options, Output, Outputs,
    ProgressView, Refusal, Restored, Role, SnapshotMeta, Status, Token, commitment,
};

/// One member of a Raft cluster.
#[derive(Debug)]
pub struct Raft {
    context: Context,
    journal: Journal,
    role: RoleState,
    election_wait: Duration,
    proposals: Proposals,
    reads: Reads,
    changes: Changes,
    transfer: Transfer,
    receiving: Receiving,
    applying: Applying,
    denial: Option<Denial>,
}

impl Raft {
    /// A member as its disk remembers it. The only voter of a cluster leads at once.
    ///
    /// # Panics
    /// When what was restored contradicts itself: a gap in the log, or an entry of a term that the
    /// hard state does not know.
    #[must_use]
    pub fn open(now: Time, options: Options, seed: u64, restored: Restored) -> (Self, Outputs) {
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
        options: Options,
        seed: u64,
        restored: Restored,
        base: LogPosition,
    ) -> (Self, Outputs) {
        let mut context = Context::new(restored.id, options, seed, now);
        let mut raft = Self {
            journal: Journal::open(restored, base),
            role: RoleState::Follower(Following::default()),
            election_wait: options.election_timeout,
            reads: Reads::new(&mut context.random),
            proposals: Proposals::new(&mut context.random),
            changes: Changes::default(),
            transfer: Transfer::default(),
            receiving: Receiving::new(),
            applying: Applying::new(base.index),
            denial: None,
            context,
        };
        raft.elect(|elector| elector.start());
        let outputs = raft.flush(now);
        (raft, outputs)
    }

    /// An earlier life knew this entry to be committed. No leader makes the member drop it. It is applied only
    /// when a leader confirms it.
    pub fn recall_committed(&mut self, committed: LogPosition) {
        self.journal.recall_committed(committed);
    }

    /// The first leader that was seen to lack committed entries. Its message was dropped, and the member is to be
    /// stopped: the cluster has lost writes.
    #[must_use]
    pub const fn denial(&self) -> Option<Denial> {
        self.denial
    }

    /// Takes one input and does what follows from it: [`take`](Self::take), then
    /// [`flush`](Self::flush).
    pub fn step(&mut self, now: Time, input: Input) -> Outputs {
        self.take(now, input);
        self.flush(now)
    }

    /// Takes an input. What follows from it comes with the next [`flush`](Self::flush): commands
    /// taken together share one write and one message per follower.
    ///
    /// # Panics
    /// When a report is about something that was never asked for, or an invariant of Raft is
    /// broken. What a peer says never panics.
    pub fn take(&mut self, now: Time, input: Input) {
        self.context.now = self.context.now.max(now);
        match input {
            Input::Applied { index } => {
                if self.applying.on_applied(index) {
                    self.compact();
                }
            }
            Input::ChangeMembership { token, change } => match self.changer() {
                Some(mut changer) => changer.on_change(token, &change),
                None => self.refuse_as_not_leader(token),
            },
            Input::Durable { ticket } => self.on_durable(ticket),
            Input::Propose { token, command } => self.forwarder().on_propose(token, command),
            Input::ProposeOwn { command } => self.forwarder().on_propose_own(command),
            Input::Read { token } => self.read_index().on_read(token),
            Input::Receive { from, message } => self.on_message(from, message),
            Input::SnapshotChunk { to, snapshot, offset, bytes } => {
                if let Some(mut replicator) = self.replicator() {
                    replicator.on_chunk_read(to, snapshot, offset, bytes);
                }
            }
            Input::SnapshotCut { snapshot } => self.on_snapshot_cut(snapshot),
            Input::SnapshotHeld { snapshot, held } => self.receiver().on_held(snapshot, held),
            Input::SnapshotReceived { snapshot, is_intact } => {
                self.on_snapshot_received(snapshot, is_intact);
            }
            Input::SnapshotRefused { until } => self.receiving.refuse_until(until),
            Input::Timeout => self.on_timeout(),
            Input::TransferLeadership { token, to } => match self.handover() {
                Some(mut handover) => handover.on_transfer(token, to),
                None => self.refuse_as_not_leader(token),
            },
        }
    }

    /// What is to be done after the inputs taken since the last time, in order.
    #[must_use]
    pub fn flush(&mut self, now: Time) -> Outputs {
        self.context.now = self.context.now.max(now);
        self.count_commitment();
        self.forwarder().flush();
        let mut outputs = Outputs::new();
        // Messages name the ticket that is given out here. So whatever appends, or changes term or vote,
        // comes before, and what comes after only reads the log and sends.
        outputs.extend(self.journal.take_persist().map(Output::Persist));
        self.read_index().flush_questions();
        self.flush_as_leader();
        outputs.append(&mut self.context.out);
        self.apply_committed(&mut outputs);
        // A member that has nothing to wait for is not to be woken.
        if self.proposals.is_empty() && self.reads.is_empty() {
            self.context.timers.clear(Timer::Deadline);
        }
        outputs
    }

    /// When to pass [`Input::Timeout`], if nothing else happens before.
    #[must_use]
    pub fn next_timeout(&self) -> Option<Time> {
        self.context.timers.next()
    }

    /// The state at a glance.
    #[must_use]
    pub fn status(&self) -> Status {
        let journal = &self.journal;
        Status {
            id: self.context.id,
            role: self.role(),
            term: journal.term(),
            vote: journal.vote(),
            leader: self.leader(),
            commit: journal.commit(),
            applied: self.applying.applied(),
            last: journal.last(),
            durable: journal.durable(),
            first_kept: journal.log().front().index.next(),
            snapshot: journal.snapshot_position(),
            unknown: journal.unknown(),
            has_authority: self.role.has_authority(journal, &self.context),
            wants_snapshot: self.role.leading().is_some_and(Leading::wants_snapshot),
        }
    }

    /// What the member is at present, without the rest of its [`status`](Self::status).
    #[must_use]
    pub fn role(&self) -> Role {
        match &self.role {
            RoleState::Candidate(_) => Role::Candidate,
            RoleState::Follower(_) => Role::Follower,
            RoleState::Leader(_) => Role::Leader,
            RoleState::PreCandidate(_) => Role::PreCandidate,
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
    pub fn entry(&self, index: LogIndex) -> Option<&Entry> {
        self.journal.log().entry(index)
    }

    /// The position at an index, if it is in memory or just before.
    #[must_use]
    pub fn position_of(&self, index: LogIndex) -> Option<LogPosition> {
        self.journal.log().position_of(index)
    }

    /// What a leader knows of the other members, ascending; nothing on others.
    pub fn progress(&self) -> impl Iterator<Item = (MemberId, ProgressView)> {
        let others = self.role.leading().into_iter().flat_map(|leading| leading.progress.iter());
        others.map(|(member, progress)| (member, progress.view()))
    }

    /// Whether a command of this length would get a place in the log at once. Only a leader's does,
    /// unless too much is uncommitted or leadership is being handed over.
    #[must_use]
    pub fn has_room(&self, len: usize) -> bool {
        forward::has_room(&self.role, self.transfer.is_pending(), &self.context.options, len)
    }
}

/// Messages.
impl Raft {
    fn on_message(&mut self, from: MemberId, Message { term, body }: Message) {
        if from == self.context.id || term.get() > NUMBER_MAX {
            mark!(RaftMessageAbsurd);
            return;
        }
        let own = self.journal.term();
        match body {
            // These two speak of a term that nobody has entered yet.
            Body::PreVote { last } => self.elector().on_pre_vote(from, term, last),
            Body::PreVoteResponse { granted: true } => {
                self.elect(|elector| elector.on_pre_vote_granted(from, term));
            }
            Body::RequestVote { is_transfer: false, .. }
                if term > own && self.elector().hears_leader() =>
            {
                mark!(RaftVoteIgnoredLeaderAlive);
            }
            body if term < own => self.on_stale_message(from, &body),
            body => {
                if term > own {
                    mark!(RaftTermOvertaken);
                    self.elector().enter_term(term);
                }
                self.on_present_message(from, body);
            }
        }
    }

    fn on_present_message(&mut self, from: MemberId, body: Body) {
        match body {
            Body::AppendEntries { prev, entries, commit, shared, round } => {
                if let Some(mut follower) = self.follower_if_sound(from, prev, &entries) {
                    follower.on_append_entries(prev, entries, (commit, shared), round);
                }
            }
            Body::AppendResponse { outcome, round } => match self.replicator() {
                Some(mut replicator) => replicator.on_append_response(from, outcome, round),
                None => mark!(RaftMessageStale),
            },
            Body::Committed { last } => {
                if let Some(mut follower) = self.follower_if_sound(from, last, &[]) {
                    follower.on_committed(last);
                }
            }
            Body::Forward { stream, first, commands } => {
                self.forwarder().on_forward(from, stream, first, commands);
            }
            Body::ForwardMissing { stream, next } => {
                self.forwarder().on_forward_missing(stream, next);
            }
            Body::PreVote { .. } | Body::Records { .. } | Body::RecordsWanted { .. } => {}
            Body::PreVoteResponse { .. } => self.elector().on_pre_vote_refused(from),
            Body::ReadIndex { id } => self.read_index().on_read_index(from, id),
            Body::ReadIndexResponse { id, index } => self.reads.on_read_index_response(id, index),
            Body::RequestVote { last, .. } => self.elector().on_request_vote(from, last),
            Body::SnapshotChunk { snapshot, offset, digest, bytes } => {
                self.on_snapshot_chunk(from, snapshot, offset, digest, bytes);
            }
            Body::SnapshotResponse { snapshot, next, is_done } => {
                if let Some(mut replicator) = self.replicator() {
                    replicator.on_snapshot_response(from, snapshot, next, is_done);
                }
            }
            Body::TimeoutNow => self.elect(|elector| elector.on_timeout_now(from)),
            Body::VoteResponse { granted } => {
                self.elect(|elector| elector.on_vote_response(from, granted));
            }
        }
    }

    /// A message of a term that is over. Whoever acts in it is told, so that a member that is ahead
    /// for whatever reason does not stay alone with its term.
    fn on_stale_message(&mut self, from: MemberId, body: &Body) {
        match body {
            Body::AppendEntries { .. } | Body::SnapshotChunk { .. } => {
                mark!(RaftStaleLeaderTold);
                let hint = self.journal.last();
                let outcome = AppendOutcome::Mismatch { prev: hint.index, hint, is_damaged: false };
                self.context.send(&self.journal, from, Body::AppendResponse { outcome, round: 0 });
            }
            Body::RequestVote { .. } => {
                self.context.send(&self.journal, from, Body::VoteResponse { granted: false });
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
        if !is_credible(&snapshot, offset, &bytes, self.journal.term()) {
            mark!(RaftMessageAbsurd);
        } else if checksum(offset, &bytes) != digest || !self.follow(from) {
            mark!(RaftChunkDamaged);
        } else if !self.denies_committed(from, [snapshot.position]) {
            self.receiver().on_chunk(snapshot, offset, bytes);
        }
    }

    /// Whether these positions of the leader's log contradict what is committed. If so, that is noted.
    fn denies_committed(
        &mut self,
        leader: MemberId,
        told: impl IntoIterator<Item = LogPosition>,
    ) -> bool {
        let denial = Denial::find(&self.journal, leader, told);
        self.denial = self.denial.or(denial);
        denial.is_some()
    }
}

/// What concerns several sub-protocols.
impl Raft {
    fn on_timeout(&mut self) {
        while let Some(timer) = self.context.timers.take_due(self.context.now) {
            match timer {
                Timer::Deadline => {
                    let next = self.forwarder().give_up().min(self.read_index().give_up());
                    self.context.wait_on(next);
                }
                Timer::Election => self.elect(|elector| elector.on_election_timeout()),
                Timer::Heartbeat => self.on_heartbeat_timeout(),
                Timer::Repeat => {
                    self.forwarder().ask_for_missing();
                    self.read_index().ask_again();
                }
                Timer::Transfer => self.transfer.on_transfer_timeout(&mut self.context),
            }
        }
    }

    fn on_heartbeat_timeout(&mut self) {
        self.elector().check_quorum();
        if let Some(mut replicator) = self.replicator() {
            replicator.on_heartbeat_timeout();
            self.transfer.repeat();
        }
    }

    fn on_durable(&mut self, ticket: Ticket) {
        self.journal.on_durable(ticket);
        match self.role.leading_mut() {
            Some(leading) => leading.is_tally_stale = true,
            None => self.elect(|elector| elector.on_durable()),
        }
        self.compact();
    }

    fn on_snapshot_cut(&mut self, snapshot: SnapshotMeta) {
        assert!(
            snapshot.position.index <= self.applying.applied(),
            "a snapshot holds what was applied"
        );
        if self.journal.on_snapshot_cut(snapshot) {
            self.compact();
        }
    }

    fn on_snapshot_received(&mut self, snapshot: LogPosition, is_intact: bool) {
        let Some(meta) = self.receiver().on_received(snapshot, is_intact) else { return };
        let len = meta.len;
        if snapshot.index > self.journal.commit() {
            self.install(meta);
        }
        self.receiver().send_done(snapshot, len);
    }

    fn install(&mut self, snapshot: SnapshotMeta) {
        assert!(self.role.leading().is_none(), "a leader receives no snapshot");
        let is_log_kept = self.journal.install(snapshot.clone());
        if !is_log_kept {
            self.changes.on_log_replaced(&self.journal, &mut self.context);
        }
        self.applying.on_snapshot(snapshot.position.index);
        self.forwarder().on_overtaken(snapshot.position.term);
        self.changes.on_committed(&self.journal, &mut self.context);
        self.context.out.push(Output::InstallSnapshot { snapshot });
    }

    /// Takes a step of an election, and takes office if that step wins it.
    fn elect(&mut self, step: impl FnOnce(&mut Elector<'_>) -> Outcome) {
        if step(&mut self.elector()) == Outcome::Elected {
            self.receiving.forget();
            self.on_leader_known(self.context.id);
            self.read_index().on_elected();
            self.replicator().expect("it was elected").beat();
        }
    }

    /// The leader of the present term was heard. Returns false when that cannot be.
    fn follow(&mut self, leader: MemberId) -> bool {
        let claim = self.elector().follow(leader);
        if claim == Claim::New {
            self.on_leader_known(leader);
        }
        claim != Claim::Absurd
    }

    fn on_leader_known(&mut self, leader: MemberId) {
        self.reads.on_leader_known();
        self.transfer.on_leader_known(leader, &mut self.context);
    }

    fn count_commitment(&mut self) {
        if let Some(leading) = self.role.leading_mut()
            && commitment::count(self.context.id, leading, &mut self.journal)
            && let Some(mut changer) = self.changer()
        {
            changer.on_committed();
        }
    }

    fn flush_as_leader(&mut self) {
        let Some(leading) = self.role.leading() else { return };
        if self.reads.wants_round(leading)
            && let Some(mut replicator) = self.replicator()
        {
            replicator.start_round();
        }
        self.read_index().flush_queued();
        if let Some(mut replicator) = self.replicator() {
            replicator.flush();
        }
        if let Some(mut handover) = self.handover() {
            handover.flush();
        }
        if self.changer().is_some_and(|mut changer| changer.retire_if_removed()) {
            self.elector().resign();
        }
    }

    fn apply_committed(&mut self, outputs: &mut Outputs) {
        let until = self.journal.commit().min(self.journal.durable());
        while let Some(entries) =
            self.applying.next_batch(until, self.journal.log(), &self.context.options)
        {
            entries.iter().for_each(|entry| self.proposals.on_entry(entry));
            outputs.push(Output::Apply { entries });
        }
    }

    fn compact(&mut self) {
        let awaited_from =
            self.role.leading().and_then(|leading| leading.awaited_from(&self.context));
        self.journal.compact(self.applying.applied(), awaited_from, &self.context.options);
    }

    fn refuse_as_not_leader(&mut self, token: Token) {
        self.context.refuse(token, Refusal::NotLeader { leader: self.leader() });
    }

    const fn leader(&self) -> Option<MemberId> {
        self.role.leader(self.context.id)
    }
}

/// The handlers, each with what it borrows. Only a leader has a changer, a handover and a replicator.
impl Raft {
    const fn elector(&mut self) -> Elector<'_> {
        let Self { role, election_wait: wait, reads, journal, context, .. } = self;
        Elector { role, wait, reads, journal, context }
    }

    /// Follows the sender of these entries, unless no leader can have sent them.
    fn follower_if_sound(
        &mut self,
        leader: MemberId,
        prev: LogPosition,
        entries: &[Entry],
    ) -> Option<Follower<'_>> {
        let told = iter::once(prev).chain(entries.iter().map(|entry| entry.position));
        if !is_sound(prev, entries, self.journal.term())
            || !self.follow(leader)
            || self.denies_committed(leader, told)
        {
            mark!(RaftMessageAbsurd);
            return None;
        }
        let Self { changes, journal, context, .. } = self;
        Some(Follower { leader, changes, journal, context })
    }

    const fn forwarder(&mut self) -> Forwarder<'_> {
        let Self { proposals, role, transfer, journal, context, .. } = self;
        Forwarder { proposals, role, is_handing_over: transfer.is_pending(), journal, context }
    }

    const fn read_index(&mut self) -> ReadIndex<'_> {
        let Self { reads, role, journal, context, .. } = self;
        ReadIndex { reads, role, journal, context }
    }

    const fn receiver(&mut self) -> Receiver<'_> {
        let leader = self.leader();
        let Self { receiving, journal, context, .. } = self;
        Receiver { receiving, leader, journal, context }
    }

    fn changer(&mut self) -> Option<Changer<'_>> {
        let Self { changes, role, transfer, journal, context, .. } = self;
        let (leading, is_handing_over) = (role.leading_mut()?, transfer.is_pending());
        Some(Changer { changes, leading, is_handing_over, journal, context })
    }

    fn handover(&mut self) -> Option<Handover<'_>> {
        let Self { transfer, role, journal, context, .. } = self;
        Some(Handover { transfer, leading: role.leading()?, journal, context })
    }

    fn replicator(&mut self) -> Option<Replicator<'_>> {
        let Self { role, journal, context, .. } = self;
        Some(Replicator { leading: role.leading_mut()?, journal, context })
    }
}

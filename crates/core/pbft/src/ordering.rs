//! The three phases that assign a sequence number to a batch (§4.2).
//!
//! 1. **Pre-prepare.** The primary proposes a batch for a sequence number. That is its prepare
//!    vote.
//! 2. **Prepare.** A backup votes for the first proposal that it gets for that number in that view.
//!    With the same vote from a quorum, the batch is *prepared*. Two quorums share an honest
//!    member, so no other batch can be prepared there in this view.
//! 3. **Commit.** A member that has prepared the batch sends a commit vote. With commit votes from
//!    a quorum, the batch is *decided*: f + 1 honest members can prove that it was prepared, so
//!    every later view keeps it.
//!
//! A member votes only in the view in which it is active. It accepts a quorum of commits from any
//! view.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;
use core::time::Duration;

use synod_base::MemberId;

use crate::batch::RequestBatch;
use crate::checkpoints::Checkpoints;
use crate::context::PbftContext;
use crate::decisions::DecisionLog;
use crate::hash::Hash;
use crate::keys::{Signature, SignatureClaim};
use crate::message::PbftMessage;
use crate::numbers::{Sequence, View};
use crate::output::PbftEvent;
use crate::pending::RequestQueue;
use crate::record::JournalRecord;
use crate::tally::VoteTally;
use crate::vote::{PbftVote, QuorumCertificate, SignedVote, VotePhase};

/// The voting state of one epoch, between the watermarks.
#[derive(Debug, Default)]
pub(crate) struct OrderingState {
    slots: BTreeMap<Sequence, VotingSlot>,
    /// Sequence numbers that were proposed in this view and are undecided.
    in_flight: BTreeSet<Sequence>,
    /// The highest sequence number proposed in this view.
    last_proposed: Sequence,
    /// The last view in which clock skew was reported.
    skew_reported_view: Option<View>,
}

/// The voting state of one sequence number.
#[derive(Debug, Default)]
struct VotingSlot {
    /// The newest pre-prepare that this member has accepted.
    proposal: Option<SignedVote>,
    /// Every batch that this member has voted for in this slot. A later view may propose any of
    /// them again.
    batches: Vec<RequestBatch>,
    prepares: VoteTally,
    /// The newest prepared certificate.
    prepared: Option<QuorumCertificate>,
    commits: VoteTally,
}

/// [`OrderingState`] together with the components that it borrows for one step.
pub(crate) struct Orderer<'a> {
    pub(crate) state: &'a mut OrderingState,
    pub(crate) context: &'a mut PbftContext,
    pub(crate) checkpoints: &'a Checkpoints,
    pub(crate) decisions: &'a mut DecisionLog,
    pub(crate) pending: &'a mut RequestQueue,
    /// The view in which this member votes; `None` during a view change.
    pub(crate) active_view: Option<View>,
    /// The current timeout, used as an upper bound on message delay.
    pub(crate) timeout: Duration,
}

impl OrderingState {
    pub(crate) fn has_proposals_in_flight(&self) -> bool {
        !self.in_flight.is_empty()
    }

    pub(crate) fn batch(&self, sequence: Sequence, digest: Hash) -> Option<&RequestBatch> {
        self.slots.get(&sequence)?.batch(digest)
    }

    /// Returns the prepared certificates above the low watermark, for a view change.
    pub(crate) fn prepared_certificates(&self, low_watermark: Sequence) -> Vec<QuorumCertificate> {
        self.slots
            .range(low_watermark.next()..)
            .filter_map(|(_, slot)| slot.prepared.clone())
            .collect()
    }

    pub(crate) fn on_view_ended(&mut self) {
        self.in_flight.clear();
        self.last_proposed = Sequence::ZERO;
    }

    /// Drops the slots up to the low watermark, and removes decided batches from `in_flight`.
    pub(crate) fn prune(&mut self, low_watermark: Sequence, decisions: &DecisionLog) {
        while self.slots.first_key_value().is_some_and(|(sequence, _)| *sequence <= low_watermark) {
            self.slots.pop_first();
        }
        self.in_flight
            .retain(|sequence| *sequence > low_watermark && !decisions.is_decided(*sequence));
    }

    pub(crate) fn restore_accepted(&mut self, proposal: SignedVote, batch: Option<RequestBatch>) {
        let slot = self.slots.entry(proposal.vote.sequence).or_default();
        slot.batches.extend(batch.filter(|batch| slot.batch(batch.digest()).is_none()));
        slot.proposal = Some(proposal);
    }

    pub(crate) fn restore_prepared(&mut self, certificate: QuorumCertificate) {
        let slot = self.slots.entry(certificate.vote.sequence).or_default();
        slot.prepared = Some(certificate);
    }

    /// Sends this member's votes of `view` again, for the batches above `executed`.
    pub(crate) fn resend(
        &self,
        context: &mut PbftContext,
        to: MemberId,
        view: View,
        executed: Sequence,
    ) {
        let mut bytes = 0;
        for (_, slot) in self.slots.range(executed.next()..) {
            let Some(proposal) = slot.proposal_in(view) else { continue };
            let is_in_view = |own_vote: &&SignedVote| own_vote.vote.view == view;
            if let Some(own_vote) = slot.prepares.get(context.id).filter(is_in_view) {
                context.send(to, slot.prepare_message(*own_vote, proposal));
                bytes += slot.batch(proposal.vote.digest).map_or(0, RequestBatch::size);
            }
            if let Some(own_vote) = slot.commits.get(context.id).filter(is_in_view) {
                context.send(to, PbftMessage::Commit(*own_vote));
            }
            if bytes >= context.options.batch_bytes_max {
                break;
            }
        }
    }
}

impl Orderer<'_> {
    /// On the primary, proposes pending requests until the in-flight limit or the window is
    /// reached. Sequence numbers up to `last_decided` are skipped.
    pub(crate) fn propose(&mut self, last_decided: Sequence) {
        let Some(view) = self.active_view.filter(|view| self.primary(*view) == self.context.id)
        else {
            return;
        };
        let options = self.context.options;
        let low_watermark = self.checkpoints.low_watermark();
        while self.state.in_flight.len() < options.in_flight_max
            && self.pending.first_unproposed().is_some()
            && let sequence = self.state.last_proposed.max(low_watermark).max(last_decided).next()
            && sequence <= low_watermark.plus(options.window - options.checkpoint_period)
        {
            let batch = self.pending.next_batch(self.context);
            let (epoch, digest) = (self.context.committee().epoch, batch.digest());
            let vote = PbftVote { phase: VotePhase::Prepare, epoch, view, sequence, digest };
            self.accept(self.context.sign(vote), Some(batch));
        }
    }

    pub(crate) fn on_pre_prepare(&mut self, signed: SignedVote, batch: RequestBatch) {
        let PbftVote { view, sequence, digest, .. } = signed.vote;
        self.decisions.on_batch(self.context, sequence, &batch);
        if signed.voter != self.primary(view) || digest != batch.digest() {
            return;
        }
        self.count_prepare(signed);
        let Some(slot) = self.state.slots.get(&sequence) else { return };
        // The tally holds only validly signed votes, and only the primary's first one in its view.
        let is_first = slot.prepares.get(signed.voter) == Some(&signed);
        if is_first
            && self.active_view == Some(view)
            && slot.proposal_in(view).is_none()
            && self.is_timely(view, &batch)
            && self.has_valid_requests(&batch)
        {
            self.accept(signed, Some(batch));
        }
    }

    /// Counts a prepare vote, and the primary's vote whose signature (`proposal`) it carries.
    pub(crate) fn on_prepare(&mut self, signed: SignedVote, proposal: Signature) {
        self.count_prepare(signed);
        let voter = self.primary(signed.vote.view);
        let primary_vote = SignedVote { vote: signed.vote, voter, signature: proposal };
        let Some(slot) = self.state.slots.get_mut(&signed.vote.sequence) else { return };
        if slot.prepares.contradiction(&primary_vote).is_some()
            || slot.prepares.is_new(&primary_vote)
        {
            self.count_prepare(primary_vote);
        }
    }

    pub(crate) fn on_commit(&mut self, signed: SignedVote) {
        let PbftVote { sequence, digest, .. } = signed.vote;
        if !self.is_in_epoch_and_window(&signed.vote) {
            return;
        }
        let slot = self.state.slots.entry(sequence).or_default();
        if let Some(evidence) = slot.commits.contradiction(&signed) {
            return self.context.record_evidence(evidence);
        }
        // This member's own vote is kept even after the decision, so that it can be resent.
        let is_needed = !self.decisions.is_decided(sequence) || signed.voter == self.context.id;
        if is_needed
            && slot.commits.is_new(&signed)
            && self.context.is_signed(VotePhase::Commit, &signed)
        {
            slot.commits.add(signed);
            let quorum = self.context.committee().roster.quorum();
            if let Some(certificate) = slot.commits.certificate(signed.vote, quorum) {
                self.decisions.decide(self.context, certificate, slot.batch(digest).cloned());
            }
        }
    }

    /// Accepts the pre-prepares of a valid new-view message.
    pub(crate) fn on_new_view(&mut self, proposals: &[SignedVote]) {
        for proposal in proposals {
            let PbftVote { view, sequence, .. } = proposal.vote;
            let slot = self.state.slots.get(&sequence);
            let is_accepted = slot.is_some_and(|slot| slot.proposal_in(view).is_some());
            if self.checkpoints.is_in_window(sequence) && !is_accepted {
                self.accept(*proposal, None);
            }
        }
    }

    /// Repeats the journaled votes of the active view after a restart.
    pub(crate) fn resume(&mut self) {
        let Some(view) = self.active_view else { return };
        let slots = self.state.slots.values();
        for proposal in slots.filter_map(|slot| slot.proposal_in(view)).collect::<Vec<_>>() {
            self.vote_for(proposal);
            if self.state.slots[&proposal.vote.sequence].is_prepared_in(view) {
                self.vote_to_commit(proposal.vote);
            }
        }
    }

    /// Journals a pre-prepare and casts this member's prepare vote for it.
    fn accept(&mut self, proposal: SignedVote, batch: Option<RequestBatch>) {
        self.context.append_record(JournalRecord::Accepted { proposal, batch: batch.clone() });
        self.state.restore_accepted(proposal, batch);
        self.vote_for(proposal);
        self.commit_if_prepared(proposal.vote.sequence);
    }

    fn vote_for(&mut self, proposal: SignedVote) {
        let PbftVote { sequence, digest, .. } = proposal.vote;
        self.state.in_flight.insert(sequence);
        self.state.last_proposed = self.state.last_proposed.max(sequence);
        let slot = self.state.slots.entry(sequence).or_default();
        if let Some(batch) = slot.batch(digest) {
            self.pending.on_proposed(self.context, self.decisions.ledger(), batch);
        }
        let own_vote = if proposal.voter == self.context.id {
            proposal
        } else {
            slot.prepares.add(proposal);
            self.context.sign(proposal.vote)
        };
        self.context.journal.send_when_durable(slot.prepare_message(own_vote, proposal));
    }

    fn count_prepare(&mut self, signed: SignedVote) {
        if !self.is_in_epoch_and_window(&signed.vote) {
            return;
        }
        let slot = self.state.slots.entry(signed.vote.sequence).or_default();
        if let Some(evidence) = slot.prepares.contradiction(&signed) {
            return self.context.record_evidence(evidence);
        }
        let is_needed = !slot.is_prepared_in(signed.vote.view) || signed.voter == self.context.id;
        if is_needed
            && slot.prepares.is_new(&signed)
            && self.context.is_signed(VotePhase::Prepare, &signed)
        {
            slot.prepares.add(signed);
            self.commit_if_prepared(signed.vote.sequence);
        }
    }

    fn commit_if_prepared(&mut self, sequence: Sequence) {
        let (Some(view), Some(slot)) = (self.active_view, self.state.slots.get_mut(&sequence))
        else {
            return;
        };
        if let Some(proposal) = slot.proposal_in(view).filter(|_| !slot.is_prepared_in(view))
            && let quorum = self.context.committee().roster.quorum()
            && let Some(certificate) = slot.prepares.certificate(proposal.vote, quorum)
        {
            self.context.append_record(JournalRecord::Prepared(certificate.clone()));
            slot.prepared = Some(certificate);
            self.vote_to_commit(proposal.vote);
        }
    }

    fn vote_to_commit(&mut self, prepared: PbftVote) {
        let own_vote = self.context.sign(PbftVote { phase: VotePhase::Commit, ..prepared });
        self.context.journal.send_when_durable(PbftMessage::Commit(own_vote));
    }

    /// Returns whether the batch's time is close to the local clock (§4.6), allowing for message
    /// delay.
    fn is_timely(&mut self, view: View, batch: &RequestBatch) -> bool {
        let (wall, skew) = (self.context.wall_time(), self.context.options.clock_skew_max);
        let is_timely = batch.time() <= wall + skew && wall <= batch.time() + skew + self.timeout;
        if !is_timely && self.state.skew_reported_view.replace(view) != Some(view) {
            self.context.emit(PbftEvent::ClockSkew { primary: self.primary(view) });
        }
        is_timely
    }

    /// Returns whether the batch fits the size limit and every request is signed by a key in the
    /// roster. This stops a primary from forging requests.
    fn has_valid_requests(&self, batch: &RequestBatch) -> bool {
        let committee = self.context.committee();
        let requests = batch.requests().iter();
        let unverified = requests.clone().filter(|request| !self.pending.contains(request));
        let claims: Vec<SignatureClaim> =
            unverified.map(|request| request.claim(committee.cluster)).collect();
        batch.size() <= self.context.options.batch_bytes_max
            && requests.clone().all(|request| committee.roster.access(request.client()).is_some())
            && (claims.is_empty() || self.context.verifier().verify_all(&claims))
    }

    fn is_in_epoch_and_window(&self, vote: &PbftVote) -> bool {
        vote.epoch == self.context.committee().epoch && self.checkpoints.is_in_window(vote.sequence)
    }

    fn primary(&self, view: View) -> MemberId {
        self.context.committee().roster.primary(view).id
    }
}

impl VotingSlot {
    fn batch(&self, digest: Hash) -> Option<&RequestBatch> {
        self.batches.iter().find(|batch| batch.digest() == digest)
    }

    fn proposal_in(&self, view: View) -> Option<SignedVote> {
        self.proposal.filter(|proposal| proposal.vote.view == view)
    }

    fn is_prepared_in(&self, view: View) -> bool {
        self.prepared.as_ref().is_some_and(|prepared| prepared.vote.view == view)
    }

    /// Builds the message for this member's prepare vote. The primary's message includes the batch.
    fn prepare_message(&self, own_vote: SignedVote, proposal: SignedVote) -> PbftMessage {
        match self.batch(own_vote.vote.digest).filter(|_| own_vote == proposal) {
            Some(batch) => PbftMessage::PrePrepare { signed: own_vote, batch: batch.clone() },
            None => PbftMessage::Prepare { signed: own_vote, proposal: proposal.signature },
        }
    }
}

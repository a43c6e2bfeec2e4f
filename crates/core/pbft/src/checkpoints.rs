//! Checkpoints and watermarks (§4.3).
//!
//! Every `checkpoint_period` batches, each member signs the digest of its ledger. With the same
//! digest from a quorum, the checkpoint is *stable*: f + 1 honest members have executed that far,
//! and can help any other member catch up. Votes up to that point can then be discarded and omitted
//! from view changes.
//!
//! The stable checkpoint is the low watermark h, and a member votes only up to the high watermark H
//! = h + `window`. That keeps a faulty primary from using up the sequence numbers or the members'
//! memory.

use alloc::collections::BTreeMap;

use synod_base::MemberId;

use crate::context::PbftContext;
use crate::epochs::Handover;
use crate::hash::Hash;
use crate::ledger::Ledger;
use crate::message::PbftMessage;
use crate::numbers::Sequence;
use crate::output::PbftEvent;
use crate::record::JournalRecord;
use crate::roster::Roster;
use crate::tally::VoteTally;
use crate::vote::{PbftVote, QuorumCertificate, SignedVote, VotePhase};

/// The checkpoints of one epoch.
#[derive(Debug)]
pub(crate) struct Checkpoints {
    low_watermark: Sequence,
    window: u64,
    /// The certificate of the low watermark; `None` at the start of the epoch.
    stable: Option<QuorumCertificate>,
    /// Votes between the watermarks.
    tallies: BTreeMap<Sequence, VoteTally>,
    /// The vote for the newest checkpoint that this member has executed.
    local_checkpoint: Option<PbftVote>,
    /// The ledger's digest and the next roster, if `local_checkpoint` ends the epoch.
    epoch_end: Option<(Hash, Roster)>,
}

impl Checkpoints {
    pub(crate) fn new(context: &PbftContext) -> Self {
        Self {
            low_watermark: context.committee().start,
            window: context.options.window,
            stable: None,
            tallies: BTreeMap::new(),
            local_checkpoint: None,
            epoch_end: None,
        }
    }

    pub(crate) fn low_watermark(&self) -> Sequence {
        self.low_watermark
    }

    pub(crate) fn stable(&self) -> Option<&QuorumCertificate> {
        self.stable.as_ref()
    }

    /// Returns whether `sequence` lies between the watermarks: h < n ≤ H.
    pub(crate) fn is_in_window(&self, sequence: Sequence) -> bool {
        self.low_watermark < sequence && sequence <= self.low_watermark.plus(self.window)
    }

    /// Votes for a checkpoint that this member has just executed. The vote is held until the
    /// decisions are durable, since peers will rely on this member to serve them.
    pub(crate) fn on_checkpoint_executed(&mut self, context: &mut PbftContext, ledger: &Ledger) {
        let vote = ledger.checkpoint_vote();
        if vote.epoch != context.committee().epoch {
            return;
        }
        self.local_checkpoint = Some(vote);
        self.epoch_end = ledger.ends_epoch().then(|| (ledger.digest(), ledger.roster().clone()));
        self.check_divergence(context);
        if vote.sequence > self.low_watermark && context.is_voter() {
            context.journal.send_when_durable(PbftMessage::Checkpoint(context.sign(vote)));
        }
    }

    pub(crate) fn on_vote(&mut self, context: &mut PbftContext, signed: SignedVote) {
        let sequence = signed.vote.sequence;
        if !self.is_in_window(sequence) {
            return;
        }
        let tally = self.tallies.entry(sequence).or_default();
        if let Some(evidence) = tally.contradiction(&signed) {
            return context.record_evidence(evidence);
        }
        if tally.is_new(&signed) && context.is_signed(VotePhase::Checkpoint, &signed) {
            tally.add(signed);
            let quorum = context.committee().roster.quorum();
            if let Some(certificate) = tally.certificate(signed.vote, quorum) {
                self.adopt(context, &certificate);
            }
        }
    }

    /// Handles a peer's stable checkpoint certificate.
    pub(crate) fn on_stable(&mut self, context: &mut PbftContext, certificate: &QuorumCertificate) {
        if certificate.vote.sequence > self.low_watermark
            && context.is_certified(VotePhase::Checkpoint, certificate)
        {
            self.adopt(context, certificate);
        }
    }

    /// Advances the watermarks to a verified checkpoint. The member need not have executed that
    /// far: it can vote while it catches up.
    pub(crate) fn adopt(&mut self, context: &mut PbftContext, certificate: &QuorumCertificate) {
        if self.restore(certificate) {
            context.append_record(JournalRecord::Stable(certificate.clone()));
            self.check_divergence(context);
        }
    }

    /// Applies a stable checkpoint without journaling it. Returns whether the watermarks advanced.
    pub(crate) fn restore(&mut self, certificate: &QuorumCertificate) -> bool {
        let is_newer = certificate.vote.sequence > self.low_watermark;
        if is_newer {
            self.low_watermark = certificate.vote.sequence;
            self.stable = Some(certificate.clone());
            self.tallies = self.tallies.split_off(&self.low_watermark.next());
        }
        is_newer
    }

    /// Returns the handover once the checkpoint that ends the epoch is both executed and stable.
    pub(crate) fn handover(&self) -> Option<Handover> {
        let (ledger, roster) = self.epoch_end.as_ref()?;
        let certificate =
            self.stable.as_ref().filter(|stable| Some(stable.vote) == self.local_checkpoint)?;
        Some(Handover { certificate: certificate.clone(), ledger: *ledger, roster: roster.clone() })
    }

    /// Resends the stable certificate and this member's votes above the peer's low watermark.
    pub(crate) fn resend(
        &self,
        context: &mut PbftContext,
        to: MemberId,
        peer_low_watermark: Sequence,
    ) {
        if let Some(stable) =
            self.stable.as_ref().filter(|_| peer_low_watermark < self.low_watermark)
        {
            context.send(to, PbftMessage::Stable(stable.clone()));
        }
        for tally in self.tallies.range(peer_low_watermark.next()..).map(|(_, tally)| tally) {
            if let Some(own_vote) = tally.get(context.id) {
                context.send(to, PbftMessage::Checkpoint(*own_vote));
            }
        }
    }

    /// Reports an event if the stable checkpoint contradicts this member's own ledger.
    fn check_divergence(&self, context: &mut PbftContext) {
        if let (Some(own_vote), Some(stable)) = (self.local_checkpoint, &self.stable)
            && own_vote.contradicts(&stable.vote)
        {
            context.emit(PbftEvent::Diverged { sequence: own_vote.sequence });
        }
    }
}

//! Checks the votes that an honest member signs, across restarts.

use std::collections::{BTreeMap, BTreeSet};

use synod_base::MemberId;
use synod_pbft::{
    Epoch, Hash, JournalRecord, PbftMessage, PbftStatus, PbftVote, QuorumCertificate, Sequence,
    SignedVote, View, ViewChange, VotePhase,
};
use synod_record::{NodeId, Violation};

use super::{OracleResult, violation};
use crate::byzantine::{labels, settings};

/// A member may vote once per slot. The `u8` is the phase.
type VoteSlot = (Epoch, u8, Sequence, View);

pub(super) struct VoteChecker {
    node_id: NodeId,
    id: MemberId,
    window: u64,
    /// The votes that the member would recover from its durable records.
    durable_votes: BTreeSet<(VoteSlot, Hash)>,
    durable_epoch: Epoch,
    /// The batches whose decisions are durable.
    durable_decisions: BTreeSet<Sequence>,
    snapshot_sequence: Sequence,
    sent_votes: BTreeMap<VoteSlot, Hash>,
    /// The newest view in which it has sent a vote.
    last_voted_view: (Epoch, View),
    status: PbftStatus,
}

fn vote_slot(vote: &PbftVote) -> VoteSlot {
    (vote.epoch, vote.phase as u8, vote.sequence, vote.view)
}

impl VoteChecker {
    pub(super) fn new(node_id: NodeId, window: u64) -> Self {
        Self {
            node_id,
            id: settings::member_id(node_id),
            window,
            durable_votes: BTreeSet::new(),
            durable_epoch: Epoch::ZERO,
            durable_decisions: BTreeSet::new(),
            snapshot_sequence: Sequence::ZERO,
            sent_votes: BTreeMap::new(),
            last_voted_view: (Epoch::ZERO, View::ZERO),
            status: PbftStatus::default(),
        }
    }

    pub(super) fn durable_epoch(&self) -> Epoch {
        self.durable_epoch
    }

    /// Checks that a restart loses a view only if the member sent no vote in it.
    pub(super) fn on_started(&mut self, status: &PbftStatus) -> OracleResult {
        (self.status.epoch, self.status.view) = self.last_voted_view;
        self.on_stepped(status)
    }

    pub(super) fn on_stepped(&mut self, status: &PbftStatus) -> OracleResult {
        let before = std::mem::replace(&mut self.status, *status);
        self.check_monotonic((before.epoch, before.view), (status.epoch, status.view))
    }

    pub(super) fn on_snapshot_saved(&mut self, snapshot: Sequence) {
        self.snapshot_sequence = self.snapshot_sequence.max(snapshot);
    }

    pub(super) fn on_durable(&mut self, record: &JournalRecord) {
        let mut add = |vote: PbftVote| self.durable_votes.insert((vote_slot(&vote), vote.digest));
        match record {
            JournalRecord::Accepted { proposal, .. } => _ = add(proposal.vote),
            JournalRecord::Decided { certificate, .. } => {
                self.durable_decisions.insert(certificate.vote.sequence);
            }
            JournalRecord::Handover(handover) => {
                self.durable_epoch = self.durable_epoch.max(handover.certificate.vote.epoch.next());
            }
            JournalRecord::NewView(new_view) => {
                add(new_view.signed.vote);
                new_view.proposals.iter().for_each(|proposal| _ = add(proposal.vote));
            }
            JournalRecord::Prepared(prepared) => {
                _ = add(PbftVote { phase: VotePhase::Commit, ..prepared.vote });
            }
            JournalRecord::ViewChange(change) => _ = add(change.signed.vote),
            JournalRecord::Evidence(_) | JournalRecord::Stable(_) | JournalRecord::Started => {}
        }
    }

    /// Checks a sent message. Returns the member's own vote if this is its first transmission.
    pub(super) fn on_sent(&mut self, message: &PbftMessage) -> Result<Option<PbftVote>, Violation> {
        let signed = match message {
            PbftMessage::Checkpoint(signed)
            | PbftMessage::Commit(signed)
            | PbftMessage::Prepare { signed, .. }
            | PbftMessage::PrePrepare { signed, .. } => signed,
            PbftMessage::NewView(new_view) => &new_view.signed,
            PbftMessage::ViewChange(change) => &change.signed,
            _ => return Ok(None),
        };
        let SignedVote { vote, voter, .. } = *signed;
        if voter != self.id || !self.record(&vote)? {
            return Ok(None);
        }
        self.check_durable(&vote)?;
        if vote.phase != VotePhase::Checkpoint {
            let before = std::mem::replace(&mut self.last_voted_view, (vote.epoch, vote.view));
            self.check_monotonic(before, self.last_voted_view)?;
        }
        match message {
            PbftMessage::ViewChange(change) => self.check_view_change(change)?,
            _ if vote.epoch == self.status.epoch => self.check_window(&vote)?,
            _ => {}
        }
        Ok(Some(vote))
    }

    /// Records a sent vote. Returns whether it is new.
    fn record(&mut self, vote: &PbftVote) -> Result<bool, Violation> {
        match self.sent_votes.insert(vote_slot(vote), vote.digest) {
            Some(before) if before != vote.digest => {
                let message =
                    format!("signs {} after {}", vote_label(vote), labels::short_digest(before));
                violation("contradiction", self.node_id, &message).map(|()| false)
            }
            before => Ok(before.is_none()),
        }
    }

    fn check_durable(&self, vote: &PbftVote) -> OracleResult {
        let is_durable = match vote.phase {
            VotePhase::Checkpoint => {
                let mut since_snapshot = self.snapshot_sequence.next().get()..=vote.sequence.get();
                since_snapshot
                    .all(|sequence| self.durable_decisions.contains(&Sequence::new(sequence)))
            }
            _ => self.durable_votes.contains(&(vote_slot(vote), vote.digest)),
        };
        if is_durable {
            return Ok(());
        }
        violation(
            "durability",
            self.node_id,
            &format!("sends {} before it is durable", vote_label(vote)),
        )
    }

    fn check_monotonic(&self, before: (Epoch, View), now: (Epoch, View)) -> OracleResult {
        if now >= before {
            return Ok(());
        }
        let message = format!("is back in e{} v{} after e{} v{}", now.0, now.1, before.0, before.1);
        violation("monotone", self.node_id, &message)
    }

    /// Checks the high watermark: a member may execute batches beyond its window, but must not send
    /// prepare or commit votes for them (PBFT paper, §4.3).
    fn check_window(&self, vote: &PbftVote) -> OracleResult {
        let high = self.status.stable.plus(self.window);
        if vote.phase == VotePhase::Checkpoint || vote.sequence <= high {
            return Ok(());
        }
        violation("watermarks", self.node_id, &format!("sends {} above #{high}", vote_label(vote)))
    }

    /// Checks that a view change has a certificate for each commit vote above its checkpoint
    /// (§4.4).
    fn check_view_change(&self, change: &ViewChange) -> OracleResult {
        let (epoch, commit) = (change.signed.vote.epoch, VotePhase::Commit as u8);
        let low = change.stable.as_ref().map_or(Sequence::ZERO, |stable| stable.vote.sequence);
        let commits =
            self.sent_votes.range((epoch, commit, low.next(), View::ZERO)..).map(|it| *it.0);
        for (_, _, sequence, view) in commits.take_while(|it| (it.0, it.1) == (epoch, commit)) {
            let covers =
                |it: &QuorumCertificate| it.vote.sequence == sequence && it.vote.view >= view;
            if !change.prepared.iter().any(covers) {
                let message =
                    format!("sends a view change that omits its commit of v{view} #{sequence}");
                return violation("view-change", self.node_id, &message);
            }
        }
        Ok(())
    }
}

fn vote_label(vote: &PbftVote) -> String {
    format!("{:?} {}", vote.phase, labels::vote(vote))
}

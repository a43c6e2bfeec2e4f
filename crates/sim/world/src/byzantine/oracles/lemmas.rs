//! Checks the lemmas of the PBFT paper's safety proof (§4.5.1). A bug violates one of them long
//! before a Byzantine member manages to fork the history.

use std::collections::{BTreeMap, BTreeSet};

use synod_pbft::{Epoch, EpochChain, Hash, JournalRecord, PbftVote, Sequence, View, VotePhase};
use synod_record::NodeId;

use super::{OracleResult, violation};
use crate::byzantine::{labels, settings};

#[derive(Default)]
pub(super) struct Lemmas {
    slots: BTreeMap<(Epoch, Sequence), SequenceVotes>,
}

#[derive(Default)]
struct SequenceVotes {
    /// The digest that honest members prepared in each view.
    prepared: BTreeMap<View, Hash>,
    /// The prepare votes of honest members.
    prepare_votes: Vec<(NodeId, PbftVote)>,
    /// The decision of the earliest view.
    decided: Option<PbftVote>,
    /// The honest members that have signed a checkpoint here, or were about to.
    checkpoint_voters: BTreeSet<NodeId>,
}

impl Lemmas {
    pub(super) fn on_vote(&mut self, member: NodeId, vote: PbftVote) -> OracleResult {
        let slot = self.slot(&vote);
        match vote.phase {
            VotePhase::Checkpoint => _ = slot.checkpoint_voters.insert(member),
            VotePhase::Prepare => slot.prepare_votes.push((member, vote)),
            _ => return Ok(()),
        }
        slot.check_decision_is_final()
    }

    pub(super) fn on_appended(
        &mut self,
        member: NodeId,
        record: &JournalRecord,
        epochs: &EpochChain,
        byzantine_members: &BTreeSet<NodeId>,
    ) -> OracleResult {
        match record {
            JournalRecord::Decided { certificate, .. } => {
                let (vote, slot) = (certificate.vote, self.slot(&certificate.vote));
                slot.decided = slot.decided.filter(|known| known.view <= vote.view).or(Some(vote));
                slot.check_decision_is_final()
            }
            JournalRecord::Prepared(prepared) => {
                self.slot(&prepared.vote).on_prepared(member, prepared.vote)
            }
            JournalRecord::Stable(stable) => {
                let roster = &epochs.get(stable.vote.epoch).unwrap_or(epochs.current()).roster;
                let byzantine_members =
                    settings::node_ids(roster).filter(|it| byzantine_members.contains(it)).count();
                let honest = self.slot(&stable.vote).checkpoint_voters.len();
                if honest + byzantine_members >= roster.quorum() {
                    return Ok(());
                }
                let sequence = stable.vote.sequence;
                let message =
                    format!("treats #{sequence} as stable with only {honest} honest votes");
                violation("stable-checkpoint", member, &message)
            }
            _ => Ok(()),
        }
    }

    fn slot(&mut self, vote: &PbftVote) -> &mut SequenceVotes {
        self.slots.entry((vote.epoch, vote.sequence)).or_default()
    }
}

impl SequenceVotes {
    /// Checks that at most one batch is prepared per sequence number and view.
    fn on_prepared(&mut self, member: NodeId, vote: PbftVote) -> OracleResult {
        let first_digest = *self.prepared.entry(vote.view).or_insert(vote.digest);
        if first_digest == vote.digest {
            return Ok(());
        }
        let (own_vote, other_digest) = (labels::vote(&vote), labels::short_digest(first_digest));
        violation(
            "prepared-once",
            member,
            &format!("has prepared {own_vote}, and another member {other_digest}"),
        )
    }

    /// Checks that no honest member votes for a different batch in a view after the decision.
    fn check_decision_is_final(&self) -> OracleResult {
        let Some(decided) = self.decided else { return Ok(()) };
        let differs = |vote: &PbftVote| vote.view > decided.view && vote.digest != decided.digest;
        let Some((member, vote)) = self.prepare_votes.iter().find(|(_, vote)| differs(vote)) else {
            return Ok(());
        };
        let (own_vote, decided) = (labels::vote(vote), labels::vote(&decided));
        violation(
            "decided-stays",
            *member,
            &format!("accepts {own_vote}, though {decided} is decided"),
        )
    }
}

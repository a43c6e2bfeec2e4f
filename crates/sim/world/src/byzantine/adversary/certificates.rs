//! Attacks with certificates that do not prove the message they accompany.

use synod_pbft::{
    CommittedBatch, Handover, Hash, PbftMessage, PbftVote, QuorumCertificate, RequestBatch,
    Sequence, View, VotePhase,
};
use synod_record::NodeId;

use super::attacker_context::AttackerContext;

/// Sends one honest member an invalid decision, stable checkpoint or handover.
pub(super) fn send_invalid(attacker: &mut AttackerContext<'_, '_>) {
    let message = if attacker.rng.chance(700_000) {
        invalid_decision(attacker)
    } else {
        invalid_checkpoint(attacker)
    };
    if let (Some(to), Some(message)) = (attacker.pick_honest_member(), message) {
        attacker.send(to, message);
    }
}

fn invalid_decision(attacker: &mut AttackerContext<'_, '_>) -> Option<PbftMessage> {
    let (sequence, empty) = (attacker.undecided_sequence(), attacker.empty_batch());
    let (certificate, batch) = match attacker.rng.below(6) {
        // A certificate for another sequence number.
        0 | 1 => {
            let (real, batch) = recent_certified_batch(attacker, VotePhase::Commit)?;
            (QuorumCertificate { vote: PbftVote { sequence, ..real.vote }, ..real }, batch)
        }
        // A prepare certificate, possibly relabelled as a commit.
        2 => {
            let (real, batch) = recent_certified_batch(attacker, VotePhase::Prepare)?;
            let phase = attacker.pick(&[VotePhase::Commit, VotePhase::Prepare])?;
            (QuorumCertificate { vote: PbftVote { phase, ..real.vote }, ..real }, batch)
        }
        // A certificate for another batch.
        3 => (recent_certified_batch(attacker, VotePhase::Commit)?.0, empty),
        strategy => {
            let vote = attacker.vote(VotePhase::Commit, sequence, empty.digest());
            (attacker.coalition_certificate(vote, strategy == 4), empty)
        }
    };
    Some(PbftMessage::Decisions(vec![CommittedBatch { certificate, batch }]))
}

/// Returns a recent batch with its valid certificate.
fn recent_certified_batch(
    attacker: &mut AttackerContext<'_, '_>,
    phase: VotePhase,
) -> Option<(QuorumCertificate, RequestBatch)> {
    let after =
        Sequence::new(attacker.pbft.status().executed.get().saturating_sub(attacker.rng.below(3)));
    let certificate = attacker.coalition.certificates(attacker.committee, phase, after).next()?;
    let batch = attacker.coalition.batch(certificate.vote.digest)?.clone();
    Some((certificate, batch))
}

fn invalid_checkpoint(attacker: &mut AttackerContext<'_, '_>) -> Option<PbftMessage> {
    let sequence = attacker.pbft.status().stable.plus(2 * attacker.ctx.options.checkpoint_period);
    let future_vote =
        PbftVote { view: View::ZERO, ..attacker.vote(VotePhase::Checkpoint, sequence, Hash::ZERO) };
    Some(match attacker.rng.below(4) {
        0 => {
            let real = attacker.pbft.overview().stable?;
            PbftMessage::Stable(QuorumCertificate {
                vote: PbftVote { sequence, ..real.vote },
                ..real
            })
        }
        1 => {
            let (certificate, roster) =
                (attacker.pbft.overview().stable?, attacker.committee.roster.clone());
            PbftMessage::Handover(Handover { certificate, ledger: Hash::ZERO, roster })
        }
        strategy => PbftMessage::Stable(attacker.coalition_certificate(future_vote, strategy == 2)),
    })
}

/// Follows a handover with decisions that the old roster made after the end of its epoch.
pub(super) fn send_stale_epoch_decisions(
    attacker: &mut AttackerContext<'_, '_>,
    to: NodeId,
    handover: &Handover,
) {
    let PbftVote { epoch, sequence, .. } = handover.certificate.vote;
    let Some(old_committee) = attacker.pbft.epochs().get(epoch) else { return };
    let decision = |certificate: QuorumCertificate| {
        let batch = attacker.coalition.batch(certificate.vote.digest)?.clone();
        Some(CommittedBatch { certificate, batch })
    };
    let stale_decisions =
        attacker.coalition.certificates(old_committee, VotePhase::Commit, sequence);
    let stale_decisions: Vec<CommittedBatch> = stale_decisions.filter_map(decision).collect();
    if !stale_decisions.is_empty() {
        let params = &attacker.ctx.script.network;
        let delay_us =
            std::mem::replace(&mut attacker.delay_us, params.delay_min_us + params.delay_mean_us);
        attacker.send(to, PbftMessage::Decisions(stale_decisions));
        attacker.delay_us = delay_us;
    }
}

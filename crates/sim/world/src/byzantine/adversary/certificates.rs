//! Attacks with certificates that do not prove the message they accompany.

use synod_pbft::{
    CommittedBatch, Handover, Hash, PbftMessage, PbftVote, QuorumCertificate, RequestBatch,
    Sequence, View, VotePhase,
};
use synod_record::NodeId;

use super::liar_context::LiarContext;

/// Sends one honest member an invalid decision, stable checkpoint or handover.
pub(super) fn send_invalid(liar: &mut LiarContext<'_, '_>) {
    let message = if liar.rng.chance(700_000) { decision(liar) } else { checkpoint(liar) };
    if let (Some(to), Some(message)) = (liar.victim(), message) {
        liar.send(to, message);
    }
}

fn decision(liar: &mut LiarContext<'_, '_>) -> Option<PbftMessage> {
    let (sequence, empty) = (liar.undecided_sequence(), liar.empty_batch());
    let (certificate, batch) = match liar.rng.below(6) {
        // A certificate for another sequence number.
        0 | 1 => {
            let (real, batch) = recent(liar, VotePhase::Commit)?;
            (QuorumCertificate { vote: PbftVote { sequence, ..real.vote }, ..real }, batch)
        }
        // A prepare certificate, possibly relabelled as a commit.
        2 => {
            let (real, batch) = recent(liar, VotePhase::Prepare)?;
            let phase = liar.pick(&[VotePhase::Commit, VotePhase::Prepare])?;
            (QuorumCertificate { vote: PbftVote { phase, ..real.vote }, ..real }, batch)
        }
        // A certificate for another batch.
        3 => (recent(liar, VotePhase::Commit)?.0, empty),
        strategy => {
            let vote = liar.vote(VotePhase::Commit, sequence, empty.digest());
            (liar.own_certificate(vote, strategy == 4), empty)
        }
    };
    Some(PbftMessage::Decisions(vec![CommittedBatch { certificate, batch }]))
}

/// Returns a recent batch with its valid certificate.
fn recent(
    liar: &mut LiarContext<'_, '_>,
    phase: VotePhase,
) -> Option<(QuorumCertificate, RequestBatch)> {
    let after = Sequence::new(liar.pbft.status().executed.get().saturating_sub(liar.rng.below(3)));
    let certificate = liar.coalition.certificates(liar.committee, phase, after).next()?;
    let batch = liar.coalition.batch(certificate.vote.digest)?.clone();
    Some((certificate, batch))
}

fn checkpoint(liar: &mut LiarContext<'_, '_>) -> Option<PbftMessage> {
    let sequence = liar.pbft.status().stable.plus(2 * liar.ctx.options.checkpoint_period);
    let ahead =
        PbftVote { view: View::ZERO, ..liar.vote(VotePhase::Checkpoint, sequence, Hash::ZERO) };
    Some(match liar.rng.below(4) {
        0 => {
            let real = liar.pbft.overview().stable?;
            PbftMessage::Stable(QuorumCertificate {
                vote: PbftVote { sequence, ..real.vote },
                ..real
            })
        }
        1 => {
            let (certificate, roster) =
                (liar.pbft.overview().stable?, liar.committee.roster.clone());
            PbftMessage::Handover(Handover { certificate, ledger: Hash::ZERO, roster })
        }
        strategy => PbftMessage::Stable(liar.own_certificate(ahead, strategy == 2)),
    })
}

/// Follows a handover with decisions that the old roster made after the end of its epoch.
pub(super) fn send_stale_epoch_decisions(
    liar: &mut LiarContext<'_, '_>,
    to: NodeId,
    handover: &Handover,
) {
    let PbftVote { epoch, sequence, .. } = handover.certificate.vote;
    let Some(old) = liar.pbft.epochs().get(epoch) else { return };
    let decision = |certificate: QuorumCertificate| {
        let batch = liar.coalition.batch(certificate.vote.digest)?.clone();
        Some(CommittedBatch { certificate, batch })
    };
    let beyond = liar.coalition.certificates(old, VotePhase::Commit, sequence);
    let beyond: Vec<CommittedBatch> = beyond.filter_map(decision).collect();
    if !beyond.is_empty() {
        let params = &liar.ctx.script.network;
        let delay_us =
            std::mem::replace(&mut liar.delay_us, params.delay_min_us + params.delay_mean_us);
        liar.send(to, PbftMessage::Decisions(beyond));
        liar.delay_us = delay_us;
    }
}

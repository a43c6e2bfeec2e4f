//! Certificates that prove something else than what they are shown for.

use synod_pbft::{
    CommittedBatch, Handover, Hash, PbftMessage, PbftVote, QuorumCertificate, RequestBatch,
    Sequence, View, VotePhase,
};
use synod_record::NodeId;

use super::plot::Plot;

/// Shows one honest member a wrong decision, stable checkpoint or handover.
pub(super) fn mislead(plot: &mut Plot<'_, '_>) {
    let message = if plot.dice.chance(700_000) { decision(plot) } else { checkpoint(plot) };
    if let (Some(to), Some(message)) = (plot.victim(), message) {
        plot.send(to, message);
    }
}

fn decision(plot: &mut Plot<'_, '_>) -> Option<PbftMessage> {
    let (sequence, empty) = (plot.next_number(), plot.empty_batch());
    let (certificate, batch) = match plot.dice.below(6) {
        // From another place.
        0 | 1 => {
            let (real, batch) = recent(plot, VotePhase::Commit)?;
            (QuorumCertificate { vote: PbftVote { sequence, ..real.vote }, ..real }, batch)
        }
        // From another phase, under its own name or that of the right one.
        2 => {
            let (real, batch) = recent(plot, VotePhase::Prepare)?;
            let phase = plot.pick(&[VotePhase::Commit, VotePhase::Prepare])?;
            (QuorumCertificate { vote: PbftVote { phase, ..real.vote }, ..real }, batch)
        }
        // For another batch.
        3 => (recent(plot, VotePhase::Commit)?.0, empty),
        way => {
            let vote = plot.vote(VotePhase::Commit, sequence, empty.digest());
            (plot.own_certificate(vote, way == 4), empty)
        }
    };
    Some(PbftMessage::Decisions(vec![CommittedBatch { certificate, batch }]))
}

/// A true certificate of one of the last batches, and that batch.
fn recent(plot: &mut Plot<'_, '_>, phase: VotePhase) -> Option<(QuorumCertificate, RequestBatch)> {
    let after = Sequence::new(plot.pbft.status().executed.get().saturating_sub(plot.dice.below(3)));
    let certificate = plot.cabal.certificates(plot.committee, phase, after).next()?;
    let batch = plot.cabal.batch(certificate.vote.digest)?.clone();
    Some((certificate, batch))
}

fn checkpoint(plot: &mut Plot<'_, '_>) -> Option<PbftMessage> {
    let sequence = plot.pbft.status().stable.plus(2 * plot.stage.options.checkpoint_period);
    let ahead =
        PbftVote { view: View::ZERO, ..plot.vote(VotePhase::Checkpoint, sequence, Hash::ZERO) };
    Some(match plot.dice.below(4) {
        0 => {
            let real = plot.pbft.overview().stable?;
            PbftMessage::Stable(QuorumCertificate {
                vote: PbftVote { sequence, ..real.vote },
                ..real
            })
        }
        1 => {
            let (certificate, roster) =
                (plot.pbft.overview().stable?, plot.committee.roster.clone());
            PbftMessage::Handover(Handover { certificate, ledger: Hash::ZERO, roster })
        }
        way => PbftMessage::Stable(plot.own_certificate(ahead, way == 2)),
    })
}

/// Follows a handover with what the old members have decided beyond the end of their epoch.
pub(super) fn outlast(plot: &mut Plot<'_, '_>, to: NodeId, handover: &Handover) {
    let PbftVote { epoch, sequence, .. } = handover.certificate.vote;
    let Some(old) = plot.pbft.epochs().get(epoch) else { return };
    let decision = |certificate: QuorumCertificate| {
        let batch = plot.cabal.batch(certificate.vote.digest)?.clone();
        Some(CommittedBatch { certificate, batch })
    };
    let beyond = plot.cabal.certificates(old, VotePhase::Commit, sequence);
    let beyond: Vec<CommittedBatch> = beyond.filter_map(decision).collect();
    if !beyond.is_empty() {
        let dials = &plot.stage.script.network;
        let held_us =
            std::mem::replace(&mut plot.held_us, dials.delay_min_us + dials.delay_mean_us);
        plot.send(to, PbftMessage::Decisions(beyond));
        plot.held_us = held_us;
    }
}

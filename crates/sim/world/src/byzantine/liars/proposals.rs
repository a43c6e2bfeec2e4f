//! Lies in the three phases.

use std::time::Duration;

use synod_pbft::{
    PbftMessage, PbftVote, RequestBatch, Sequence, SignedRequest, SignedVote, Signer, VotePhase,
};
use synod_record::{Lie, NodeId};

use super::plot::{Plot, junk};
use crate::byzantine::keys::{Impostor, Key};
use crate::byzantine::registers::operation;
use crate::network::CLIENTS;

/// What a lie makes of the liar's own pre-prepare.
pub(super) fn alter(
    plot: &Plot<'_, '_>,
    lie: &Lie,
    signed: SignedVote,
    batch: RequestBatch,
) -> PbftMessage {
    let (vote, time, requests) = (signed.vote, batch.time(), batch.requests());
    let with = |more: &[SignedRequest]| RequestBatch::new(time, [requests, more].concat());
    match lie {
        Lie::Invent => {
            let forger = Impostor { own: plot.host.key, victim: Key::new(CLIENTS, 0).public_key() };
            let put = operation((0, Some(666)));
            propose(
                plot,
                vote,
                with(&[SignedRequest::sign(&forger, plot.committee.cluster, 9, time, put)]),
            )
        }
        Lie::Jump { by } => {
            propose(plot, PbftVote { sequence: vote.sequence.plus(*by), ..vote }, batch)
        }
        Lie::Misdate { by_us } => propose(
            plot,
            vote,
            RequestBatch::new(time + Duration::from_micros(*by_us), requests.to_vec()),
        ),
        Lie::Mismatch => {
            let signed = plot.sign(PbftVote { digest: junk(vote.digest), ..vote });
            PbftMessage::PrePrepare { signed, batch }
        }
        Lie::Repeat => {
            let again = plot.cabal.oldest_request.iter().chain(requests.first()).cloned();
            propose(plot, vote, with(&again.collect::<Vec<_>>()))
        }
        _ => PbftMessage::PrePrepare { signed, batch },
    }
}

fn propose(plot: &Plot<'_, '_>, vote: PbftVote, batch: RequestBatch) -> PbftMessage {
    PbftMessage::PrePrepare {
        signed: plot.sign(PbftVote { digest: batch.digest(), ..vote }),
        batch,
    }
}

/// The deceived get a batch without the first request, and votes for that. With each proposal go the
/// votes of all liars, so that each half decides before it hears of the other.
pub(super) fn equivocate(
    plot: &mut Plot<'_, '_>,
    to: NodeId,
    is_deceived: bool,
    message: PbftMessage,
) -> PbftMessage {
    let message = if is_deceived { fork(plot, message) } else { message };
    if let PbftMessage::PrePrepare { signed: proposed, .. } = &message {
        for signed in plot.cabal.sign_all(plot.committee, proposed.vote) {
            if signed.voter != proposed.voter {
                plot.send(to, PbftMessage::Prepare { signed, proposal: proposed.signature });
            }
        }
        let commit = PbftVote { phase: VotePhase::Commit, ..proposed.vote };
        for signed in plot.cabal.sign_all(plot.committee, commit) {
            plot.send(to, PbftMessage::Commit(signed));
        }
    }
    message
}

fn fork(plot: &mut Plot<'_, '_>, message: PbftMessage) -> PbftMessage {
    let other = |plot: &Plot<'_, '_>, vote: PbftVote| {
        let digest = plot.cabal.forks.get(&vote.digest).copied().unwrap_or(junk(vote.digest));
        plot.sign(PbftVote { digest, ..vote })
    };
    match message {
        PbftMessage::Checkpoint(signed) => PbftMessage::Checkpoint(other(plot, signed.vote)),
        PbftMessage::Commit(signed) => PbftMessage::Commit(other(plot, signed.vote)),
        PbftMessage::Prepare { signed, proposal } => {
            PbftMessage::Prepare { signed: other(plot, signed.vote), proposal }
        }
        PbftMessage::PrePrepare { signed, batch } => {
            let fork =
                RequestBatch::new(batch.time(), batch.requests().iter().skip(1).cloned().collect());
            plot.cabal.forks.insert(batch.digest(), fork.digest());
            propose(plot, signed.vote, fork)
        }
        message => message,
    }
}

/// Proposes around the last number executed: in this view, whoever leads it, or in a later view of its own.
pub(super) fn usurp(plot: &mut Plot<'_, '_>) {
    let (status, roster) = (plot.pbft.status(), &plot.committee.roster);
    let Some(ahead) = plot.pick(&[0, 1, 1 << 40]) else { return };
    let mut later = (0..roster.members().len() as u64).map(|more| status.view.plus(ahead + more));
    let own = later.find(|view| ahead > 0 && roster.primary(*view).id == plot.id());
    let sequence = Sequence::new((status.executed.get() + plot.dice.below(4)).saturating_sub(1));
    let batch = plot.empty_batch();
    let vote = plot.vote(VotePhase::Prepare, sequence, batch.digest());
    let message = propose(plot, PbftVote { view: own.unwrap_or(status.view), ..vote }, batch);
    for to in plot.honest() {
        plot.send(to, message.clone());
    }
}

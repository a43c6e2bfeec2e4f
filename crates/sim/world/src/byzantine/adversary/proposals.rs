//! Attacks on the pre-prepare, prepare and commit phases.

use std::time::Duration;

use synod_pbft::{
    PbftMessage, PbftVote, RequestBatch, Sequence, SignedRequest, SignedVote, Signer, VotePhase,
};
use synod_record::{Lie, NodeId};

use super::liar_context::{LiarContext, bogus_digest};
use crate::byzantine::keys::{FakeKey, Impostor};
use crate::byzantine::registers::operation;
use crate::network::FIRST_CLIENT;

/// Applies a lie to the liar's own pre-prepare.
pub(super) fn alter(
    liar: &LiarContext<'_, '_>,
    lie: &Lie,
    signed: SignedVote,
    batch: RequestBatch,
) -> PbftMessage {
    let (vote, time, requests) = (signed.vote, batch.time(), batch.requests());
    let with = |more: &[SignedRequest]| RequestBatch::new(time, [requests, more].concat());
    match lie {
        Lie::ForgeRequests => {
            let forger =
                Impostor { own: liar.host.key, victim: FakeKey::new(FIRST_CLIENT, 0).public_key() };
            let put = operation((0, Some(666)));
            propose(
                liar,
                vote,
                with(&[SignedRequest::sign(&forger, liar.committee.cluster, 9, time, put)]),
            )
        }
        Lie::SkipSequences { by } => {
            propose(liar, PbftVote { sequence: vote.sequence.plus(*by), ..vote }, batch)
        }
        Lie::FutureTimestamps { by_us } => propose(
            liar,
            vote,
            RequestBatch::new(time + Duration::from_micros(*by_us), requests.to_vec()),
        ),
        Lie::WrongDigest => {
            let signed = liar.sign(PbftVote { digest: bogus_digest(vote.digest), ..vote });
            PbftMessage::PrePrepare { signed, batch }
        }
        Lie::RepeatRequests => {
            let again = liar.coalition.oldest_request.iter().chain(requests.first()).cloned();
            propose(liar, vote, with(&again.collect::<Vec<_>>()))
        }
        _ => PbftMessage::PrePrepare { signed, batch },
    }
}

fn propose(liar: &LiarContext<'_, '_>, vote: PbftVote, batch: RequestBatch) -> PbftMessage {
    PbftMessage::PrePrepare {
        signed: liar.sign(PbftVote { digest: batch.digest(), ..vote }),
        batch,
    }
}

/// Sends deceived members the batch without its first request, and matching votes. All liars' votes
/// accompany each proposal, so that each half decides before it sees the other's messages.
pub(super) fn equivocate(
    liar: &mut LiarContext<'_, '_>,
    to: NodeId,
    is_deceived: bool,
    message: PbftMessage,
) -> PbftMessage {
    let message = if is_deceived { fork(liar, message) } else { message };
    if let PbftMessage::PrePrepare { signed: proposed, .. } = &message {
        for signed in liar.coalition.sign_all(liar.committee, proposed.vote) {
            if signed.voter != proposed.voter {
                liar.send(to, PbftMessage::Prepare { signed, proposal: proposed.signature });
            }
        }
        let commit = PbftVote { phase: VotePhase::Commit, ..proposed.vote };
        for signed in liar.coalition.sign_all(liar.committee, commit) {
            liar.send(to, PbftMessage::Commit(signed));
        }
    }
    message
}

fn fork(liar: &mut LiarContext<'_, '_>, message: PbftMessage) -> PbftMessage {
    let other = |liar: &LiarContext<'_, '_>, vote: PbftVote| {
        let digest =
            liar.coalition.forks.get(&vote.digest).copied().unwrap_or(bogus_digest(vote.digest));
        liar.sign(PbftVote { digest, ..vote })
    };
    match message {
        PbftMessage::Checkpoint(signed) => PbftMessage::Checkpoint(other(liar, signed.vote)),
        PbftMessage::Commit(signed) => PbftMessage::Commit(other(liar, signed.vote)),
        PbftMessage::Prepare { signed, proposal } => {
            PbftMessage::Prepare { signed: other(liar, signed.vote), proposal }
        }
        PbftMessage::PrePrepare { signed, batch } => {
            let fork =
                RequestBatch::new(batch.time(), batch.requests().iter().skip(1).cloned().collect());
            liar.coalition.forks.insert(batch.digest(), fork.digest());
            propose(liar, signed.vote, fork)
        }
        message => message,
    }
}

/// Proposes near the last executed sequence number, either in the current view regardless of its
/// primary, or in a later view that the liar would lead.
pub(super) fn propose_out_of_turn(liar: &mut LiarContext<'_, '_>) {
    let (status, roster) = (liar.pbft.status(), &liar.committee.roster);
    let Some(ahead) = liar.pick(&[0, 1, 1 << 40]) else { return };
    let mut later = (0..roster.members().len() as u64).map(|more| status.view.plus(ahead + more));
    let own = later.find(|view| ahead > 0 && roster.primary(*view).id == liar.id());
    let sequence = Sequence::new((status.executed.get() + liar.rng.below(4)).saturating_sub(1));
    let batch = liar.empty_batch();
    let vote = liar.vote(VotePhase::Prepare, sequence, batch.digest());
    let message = propose(liar, PbftVote { view: own.unwrap_or(status.view), ..vote }, batch);
    for to in liar.honest() {
        liar.send(to, message.clone());
    }
}

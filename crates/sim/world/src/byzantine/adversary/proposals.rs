//! Attacks on the pre-prepare, prepare and commit phases.

use std::time::Duration;

use synod_pbft::{
    PbftMessage, PbftVote, RequestBatch, Sequence, SignedRequest, SignedVote, Signer, VotePhase,
};
use synod_record::{Lie, NodeId};

use super::attacker_context::{AttackerContext, bogus_digest};
use crate::byzantine::keys::{FakeKey, Impostor};
use crate::byzantine::registers::operation;
use crate::network::FIRST_CLIENT;

/// Applies a lie to the attacker's own pre-prepare.
pub(super) fn alter(
    attacker: &AttackerContext<'_, '_>,
    lie: &Lie,
    signed: SignedVote,
    batch: RequestBatch,
) -> PbftMessage {
    let (vote, time, requests) = (signed.vote, batch.time(), batch.requests());
    let batch_with = |extra: &[SignedRequest]| RequestBatch::new(time, [requests, extra].concat());
    match lie {
        Lie::ForgeRequests => {
            let forger = Impostor {
                signing_key: attacker.host.key,
                claimed_key: FakeKey::new(FIRST_CLIENT, 0).public_key(),
            };
            let put = operation((0, Some(666)));
            propose(
                attacker,
                vote,
                batch_with(&[SignedRequest::sign(
                    &forger,
                    attacker.committee.cluster,
                    9,
                    time,
                    put,
                )]),
            )
        }
        Lie::SkipSequences { by } => {
            propose(attacker, PbftVote { sequence: vote.sequence.plus(*by), ..vote }, batch)
        }
        Lie::FutureTimestamps { by_us } => propose(
            attacker,
            vote,
            RequestBatch::new(time + Duration::from_micros(*by_us), requests.to_vec()),
        ),
        Lie::WrongDigest => {
            let signed = attacker.sign(PbftVote { digest: bogus_digest(vote.digest), ..vote });
            PbftMessage::PrePrepare { signed, batch }
        }
        Lie::RepeatRequests => {
            let repeated =
                attacker.coalition.oldest_request.iter().chain(requests.first()).cloned();
            propose(attacker, vote, batch_with(&repeated.collect::<Vec<_>>()))
        }
        _ => PbftMessage::PrePrepare { signed, batch },
    }
}

fn propose(attacker: &AttackerContext<'_, '_>, vote: PbftVote, batch: RequestBatch) -> PbftMessage {
    PbftMessage::PrePrepare {
        signed: attacker.sign(PbftVote { digest: batch.digest(), ..vote }),
        batch,
    }
}

/// Sends deceived members the batch without its first request, and matching votes. The whole
/// coalition's votes accompany each proposal, so that each half of the cluster decides before it
/// sees the other's messages.
pub(super) fn equivocate(
    attacker: &mut AttackerContext<'_, '_>,
    to: NodeId,
    is_deceived: bool,
    message: PbftMessage,
) -> PbftMessage {
    let message = if is_deceived { fork(attacker, message) } else { message };
    if let PbftMessage::PrePrepare { signed: proposed, .. } = &message {
        for signed in attacker.coalition.sign_all(attacker.committee, proposed.vote) {
            if signed.voter != proposed.voter {
                attacker.send(to, PbftMessage::Prepare { signed, proposal: proposed.signature });
            }
        }
        let commit = PbftVote { phase: VotePhase::Commit, ..proposed.vote };
        for signed in attacker.coalition.sign_all(attacker.committee, commit) {
            attacker.send(to, PbftMessage::Commit(signed));
        }
    }
    message
}

/// Rewrites a proposal or vote to refer to the conflicting batch.
fn fork(attacker: &mut AttackerContext<'_, '_>, message: PbftMessage) -> PbftMessage {
    let conflicting_vote = |attacker: &AttackerContext<'_, '_>, vote: PbftVote| {
        let digest = attacker
            .coalition
            .forks
            .get(&vote.digest)
            .copied()
            .unwrap_or(bogus_digest(vote.digest));
        attacker.sign(PbftVote { digest, ..vote })
    };
    match message {
        PbftMessage::Checkpoint(signed) => {
            PbftMessage::Checkpoint(conflicting_vote(attacker, signed.vote))
        }
        PbftMessage::Commit(signed) => PbftMessage::Commit(conflicting_vote(attacker, signed.vote)),
        PbftMessage::Prepare { signed, proposal } => {
            PbftMessage::Prepare { signed: conflicting_vote(attacker, signed.vote), proposal }
        }
        PbftMessage::PrePrepare { signed, batch } => {
            let fork =
                RequestBatch::new(batch.time(), batch.requests().iter().skip(1).cloned().collect());
            attacker.coalition.forks.insert(batch.digest(), fork.digest());
            propose(attacker, signed.vote, fork)
        }
        message => message,
    }
}

/// Proposes near the last executed sequence number, either in the current view regardless of its
/// primary, or in a later view that the attacker would lead.
pub(super) fn propose_out_of_turn(attacker: &mut AttackerContext<'_, '_>) {
    let (status, roster) = (attacker.pbft.status(), &attacker.committee.roster);
    let Some(views_ahead) = attacker.pick(&[0, 1, 1 << 40]) else { return };
    let mut later_views =
        (0..roster.members().len() as u64).map(|offset| status.view.plus(views_ahead + offset));
    let own_view =
        later_views.find(|view| views_ahead > 0 && roster.primary(*view).id == attacker.id());
    let sequence = Sequence::new((status.executed.get() + attacker.rng.below(4)).saturating_sub(1));
    let batch = attacker.empty_batch();
    let vote = attacker.vote(VotePhase::Prepare, sequence, batch.digest());
    let message =
        propose(attacker, PbftVote { view: own_view.unwrap_or(status.view), ..vote }, batch);
    for to in attacker.honest_members() {
        attacker.send(to, message.clone());
    }
}

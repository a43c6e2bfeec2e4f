//! Forges messages from other members, signed with the Byzantine member's own key.

use synod_base::MemberId;
use synod_pbft::{
    CommittedBatch, Evidence, PbftMessage, PbftVote, QuorumCertificate, SignedVote, ViewChange,
    VotePhase,
};

use super::attacker_context::{AttackerContext, bogus_digest};
use crate::byzantine::settings;

pub(super) fn impersonate(attacker: &mut AttackerContext<'_, '_>) {
    let (Some(to), Some(accused)) = (attacker.pick_honest_member(), attacker.pick_honest_member())
    else {
        return;
    };
    let (batch, sequence) = (attacker.empty_batch(), attacker.undecided_sequence());
    let commit = attacker.vote(VotePhase::Commit, sequence, batch.digest());
    match attacker.rng.below(4) {
        0 => {
            for signed in forge_votes(attacker, commit) {
                attacker.send(to, PbftMessage::Commit(signed));
            }
            attacker.send(to, PbftMessage::Batch { sequence, batch });
        }
        1 => {
            let signatures =
                forge_votes(attacker, commit).iter().map(|it| (it.voter, it.signature)).collect();
            let certificate = QuorumCertificate { vote: commit, signatures };
            attacker.send(to, PbftMessage::Decisions(vec![CommittedBatch { certificate, batch }]));
        }
        2 => {
            let forge =
                |vote| SignedVote { voter: settings::member_id(accused), ..attacker.sign(vote) };
            let second = forge(PbftVote { digest: bogus_digest(commit.digest), ..commit });
            attacker.send(to, PbftMessage::Evidence(Evidence { first: forge(commit), second }));
        }
        _ => {
            let vote = ViewChange::vote(attacker.committee, commit.view.next(), None, &[]);
            for signed in forge_votes(attacker, vote) {
                let change = ViewChange { signed, stable: None, prepared: Vec::new() };
                attacker.send(to, PbftMessage::ViewChange(change));
            }
        }
    }
}

/// Forges the vote for every member, or sometimes for unknown member ids.
fn forge_votes(attacker: &mut AttackerContext<'_, '_>, vote: PbftVote) -> Vec<SignedVote> {
    let (own_vote, id_offset) =
        (attacker.sign(vote), if attacker.rng.chance(250_000) { 100 } else { 0 });
    let ids =
        attacker.committee.roster.members().iter().map(|it| MemberId::new(it.id.get() + id_offset));
    ids.map(|voter| SignedVote { voter, ..own_vote }).collect()
}

//! Forges messages from other members, signed with the liar's own key.

use synod_base::MemberId;
use synod_pbft::{
    CommittedBatch, Evidence, PbftMessage, PbftVote, QuorumCertificate, SignedVote, ViewChange,
    VotePhase,
};

use super::liar_context::{LiarContext, bogus_digest};
use crate::byzantine::settings;

pub(super) fn impersonate(liar: &mut LiarContext<'_, '_>) {
    let (Some(to), Some(framed)) = (liar.victim(), liar.victim()) else { return };
    let (batch, sequence) = (liar.empty_batch(), liar.undecided_sequence());
    let commit = liar.vote(VotePhase::Commit, sequence, batch.digest());
    match liar.rng.below(4) {
        0 => {
            for signed in forge_votes(liar, commit) {
                liar.send(to, PbftMessage::Commit(signed));
            }
            liar.send(to, PbftMessage::Batch { sequence, batch });
        }
        1 => {
            let signatures =
                forge_votes(liar, commit).iter().map(|it| (it.voter, it.signature)).collect();
            let certificate = QuorumCertificate { vote: commit, signatures };
            liar.send(to, PbftMessage::Decisions(vec![CommittedBatch { certificate, batch }]));
        }
        2 => {
            let forge = |vote| SignedVote { voter: settings::id(framed), ..liar.sign(vote) };
            let second = forge(PbftVote { digest: bogus_digest(commit.digest), ..commit });
            liar.send(to, PbftMessage::Evidence(Evidence { first: forge(commit), second }));
        }
        _ => {
            let vote = ViewChange::vote(liar.committee, commit.view.next(), None, &[]);
            for signed in forge_votes(liar, vote) {
                let change = ViewChange { signed, stable: None, prepared: Vec::new() };
                liar.send(to, PbftMessage::ViewChange(change));
            }
        }
    }
}

/// Forges the vote for every member, or sometimes for unknown member ids.
fn forge_votes(liar: &mut LiarContext<'_, '_>, vote: PbftVote) -> Vec<SignedVote> {
    let (own, shift) = (liar.sign(vote), if liar.rng.chance(250_000) { 100 } else { 0 });
    let ids = liar.committee.roster.members().iter().map(|it| MemberId::new(it.id.get() + shift));
    ids.map(|by| SignedVote { voter: by, ..own }).collect()
}

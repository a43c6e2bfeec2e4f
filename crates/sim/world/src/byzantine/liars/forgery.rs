//! Statements in the names of others, signed with the liar's own key.

use synod_base::MemberId;
use synod_pbft::{
    CommittedBatch, Evidence, PbftMessage, PbftVote, QuorumCertificate, SignedVote, ViewChange,
    VotePhase,
};

use super::plot::{Plot, junk};
use crate::byzantine::settings;

pub(super) fn impersonate(plot: &mut Plot<'_, '_>) {
    let (Some(to), Some(framed)) = (plot.victim(), plot.victim()) else { return };
    let (batch, sequence) = (plot.empty_batch(), plot.next_number());
    let commit = plot.vote(VotePhase::Commit, sequence, batch.digest());
    match plot.dice.below(4) {
        0 => {
            for signed in as_everybody(plot, commit) {
                plot.send(to, PbftMessage::Commit(signed));
            }
            plot.send(to, PbftMessage::Batch { sequence, batch });
        }
        1 => {
            let signatures =
                as_everybody(plot, commit).iter().map(|it| (it.voter, it.signature)).collect();
            let certificate = QuorumCertificate { vote: commit, signatures };
            plot.send(to, PbftMessage::Decisions(vec![CommittedBatch { certificate, batch }]));
        }
        2 => {
            let forge = |vote| SignedVote { voter: settings::id(framed), ..plot.sign(vote) };
            let second = forge(PbftVote { digest: junk(commit.digest), ..commit });
            plot.send(to, PbftMessage::Evidence(Evidence { first: forge(commit), second }));
        }
        _ => {
            let vote = ViewChange::vote(plot.committee, commit.view.next(), None, &[]);
            for signed in as_everybody(plot, vote) {
                let change = ViewChange { signed, stable: None, prepared: Vec::new() };
                plot.send(to, PbftMessage::ViewChange(change));
            }
        }
    }
}

/// The vote in the name of every member, and sometimes of strangers instead.
fn as_everybody(plot: &mut Plot<'_, '_>, vote: PbftVote) -> Vec<SignedVote> {
    let (own, shift) = (plot.sign(vote), if plot.dice.chance(250_000) { 100 } else { 0 });
    let ids = plot.committee.roster.members().iter().map(|it| MemberId::new(it.id.get() + shift));
    ids.map(|by| SignedVote { voter: by, ..own }).collect()
}

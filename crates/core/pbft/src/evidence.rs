//! Evidence of equivocation: two votes of one member that no honest member would both sign.
//!
//! The protocol needs none of it to be safe. It is for the people who run the cluster: with the
//! roster, anyone can check offline that this key has lied.

use synod_base::fields;

use crate::epochs::EpochChain;
use crate::keys::Verifier;
use crate::roster::RosterMember;
use crate::vote::{SignedVote, VotePhase};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Evidence {
    pub first: SignedVote,
    pub second: SignedVote,
}

impl Evidence {
    /// The member that this convicts; `None` if it proves nothing.
    #[must_use]
    pub fn culprit<'a>(
        &self,
        verifier: &dyn Verifier,
        epochs: &'a EpochChain,
    ) -> Option<&'a RosterMember> {
        let Self { first, second } = self;
        let committee = epochs.get(first.vote.epoch)?;
        let phase = first.vote.phase;
        // Releases may write one state in different bytes.
        let is_binding = phase != VotePhase::State && phase != VotePhase::Reply;
        let is_proof = is_binding
            && first.voter == second.voter
            && first.vote.contradicts(&second.vote)
            && committee.is_signed(verifier, phase, first)
            && committee.is_signed(verifier, phase, second);
        committee.roster.member(first.voter).filter(|_| is_proof)
    }
}

fields!(Evidence { first, second });

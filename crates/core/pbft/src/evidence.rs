//! Evidence of equivocation: two conflicting votes signed by the same member.
//!
//! Safety does not depend on evidence. It lets operators prove offline, with only the roster, that
//! a member is faulty.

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
    /// Returns the member that equivocated, or `None` if the evidence is invalid.
    #[must_use]
    pub fn culprit<'a>(
        &self,
        verifier: &dyn Verifier,
        epochs: &'a EpochChain,
    ) -> Option<&'a RosterMember> {
        let Self { first, second } = self;
        let committee = epochs.get(first.vote.epoch)?;
        let phase = first.vote.phase;
        // Honest members can sign conflicting votes in these two phases, because different releases
        // may encode the same state differently.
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

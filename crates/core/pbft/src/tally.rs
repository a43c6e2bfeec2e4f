//! Counting the votes of one phase at one sequence number.
//!
//! A member has one vote, that of its newest view. So a vote that overtakes the new view that it
//! belongs to is not lost, and a liar can fill no more than its own place.

use alloc::collections::BTreeMap;
use alloc::vec::Vec;

use synod_base::MemberId;

use crate::evidence::Evidence;
use crate::vote::{PbftVote, QuorumCertificate, SignedVote};

#[derive(Debug, Default)]
pub(crate) struct VoteTally {
    votes: BTreeMap<MemberId, SignedVote>,
}

impl VoteTally {
    pub(crate) fn get(&self, member: MemberId) -> Option<&SignedVote> {
        self.votes.get(&member)
    }

    /// Whether [`add`](Self::add) would count it.
    pub(crate) fn is_new(&self, signed: &SignedVote) -> bool {
        self.get(signed.voter).is_none_or(|known| known.vote.view < signed.vote.view)
    }

    /// The vote's signature must have been checked.
    pub(crate) fn add(&mut self, signed: SignedVote) {
        if self.is_new(&signed) {
            self.votes.insert(signed.voter, signed);
        }
    }

    /// What would convict the voter, if the signature of `signed` is good.
    pub(crate) fn contradiction(&self, signed: &SignedVote) -> Option<Evidence> {
        let known = self.get(signed.voter).filter(|known| known.vote.contradicts(&signed.vote))?;
        Some(Evidence { first: *known, second: *signed })
    }

    /// A certificate, once a quorum has signed exactly this vote.
    pub(crate) fn certificate(&self, vote: PbftVote, quorum: usize) -> Option<QuorumCertificate> {
        let matching = self.votes.values().filter(|signed| signed.vote == vote);
        let signatures: Vec<_> =
            matching.take(quorum).map(|signed| (signed.voter, signed.signature)).collect();
        (signatures.len() == quorum).then_some(QuorumCertificate { vote, signatures })
    }
}

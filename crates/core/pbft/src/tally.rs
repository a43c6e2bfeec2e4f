//! Counts the votes of one phase at one sequence number.
//!
//! Only each member's vote with the highest view is kept. A vote that arrives before its new-view
//! message is thus not lost, and a faulty member can occupy only one entry.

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

    /// Returns whether [`add`](Self::add) would count the vote.
    pub(crate) fn is_new(&self, signed: &SignedVote) -> bool {
        self.get(signed.voter).is_none_or(|known| known.vote.view < signed.vote.view)
    }

    /// Adds a vote. The caller must have verified its signature.
    pub(crate) fn add(&mut self, signed: SignedVote) {
        if self.is_new(&signed) {
            self.votes.insert(signed.voter, signed);
        }
    }

    /// Returns evidence if `signed` conflicts with the voter's recorded vote. Does not verify the
    /// signature.
    pub(crate) fn contradiction(&self, signed: &SignedVote) -> Option<Evidence> {
        let known = self.get(signed.voter).filter(|known| known.vote.contradicts(&signed.vote))?;
        Some(Evidence { first: *known, second: *signed })
    }

    /// Returns a certificate once a quorum has signed exactly this vote.
    pub(crate) fn certificate(&self, vote: PbftVote, quorum: usize) -> Option<QuorumCertificate> {
        let matching = self.votes.values().filter(|signed| signed.vote == vote);
        let signatures: Vec<_> =
            matching.take(quorum).map(|signed| (signed.voter, signed.signature)).collect();
        (signatures.len() == quorum).then_some(QuorumCertificate { vote, signatures })
    }
}

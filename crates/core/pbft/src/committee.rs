//! Verifies votes and certificates against the roster of one epoch.
//!
//! A peer's vote counts only after it has passed one of these checks. Each check takes the expected
//! phase, so that a vote cannot be replayed in another phase.

use alloc::vec::Vec;

use synod_base::MemberId;

use crate::hash::Hash;
use crate::keys::{Signature, SignatureClaim, Verifier};
use crate::numbers::{Epoch, Sequence};
use crate::roster::Roster;
use crate::vote::{PbftVote, QuorumCertificate, SignedVote, VotePhase};

/// The roster of one epoch, with the cluster and epoch that its votes must name.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Committee {
    /// The cluster's identity: the digest of its first roster.
    pub cluster: Hash,
    pub epoch: Epoch,
    /// The last batch of the previous epoch; zero for the first epoch.
    pub start: Sequence,
    pub roster: Roster,
}

impl Committee {
    /// Returns whether the vote belongs to this epoch and `phase` and is signed by a member.
    #[must_use]
    pub fn is_signed(
        &self,
        verifier: &dyn Verifier,
        phase: VotePhase,
        signed: &SignedVote,
    ) -> bool {
        let hash = signed.vote.hash(self.cluster);
        self.matches_epoch_and_phase(phase, &signed.vote)
            && self
                .claim(hash, signed.voter, signed.signature)
                .is_some_and(|it| verifier.verify(&it))
    }

    /// Returns whether the vote belongs to this epoch and `phase` and is signed by a quorum.
    #[must_use]
    pub fn is_certified(
        &self,
        verifier: &dyn Verifier,
        phase: VotePhase,
        certificate: &QuorumCertificate,
    ) -> bool {
        self.claims(phase, certificate).is_some_and(|claims| verifier.verify_all(&claims))
    }

    /// Returns the signatures to verify for a certificate, or `None` if it is invalid regardless of
    /// them.
    pub(crate) fn claims(
        &self,
        phase: VotePhase,
        certificate: &QuorumCertificate,
    ) -> Option<Vec<SignatureClaim>> {
        let QuorumCertificate { vote, signatures } = certificate;
        let is_distinct = signatures.is_sorted_by(|one, next| one.0 < next.0);
        if !self.matches_epoch_and_phase(phase, vote)
            || !is_distinct
            || signatures.len() < self.roster.quorum()
        {
            return None;
        }
        let hash = vote.hash(self.cluster);
        signatures.iter().map(|(voter, signature)| self.claim(hash, *voter, *signature)).collect()
    }

    /// Pairs a signature with the voter's key from the roster. The sender of the message is
    /// irrelevant.
    pub(crate) fn claim(
        &self,
        hash: Hash,
        voter: MemberId,
        signature: Signature,
    ) -> Option<SignatureClaim> {
        self.roster.member(voter).map(|member| SignatureClaim { key: member.key, hash, signature })
    }

    fn matches_epoch_and_phase(&self, phase: VotePhase, vote: &PbftVote) -> bool {
        vote.phase == phase && vote.epoch == self.epoch
    }
}

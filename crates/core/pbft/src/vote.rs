//! Votes, the only kind of statement that members sign, and their certificates.
//!
//! A vote endorses a digest for an epoch, view and sequence number. The phase gives the digest its
//! meaning. The signature also covers the cluster's identity, so a vote is invalid in other
//! clusters.

use alloc::vec::Vec;

use synod_base::{MemberId, fields, variants};

use crate::hash::Hash;
use crate::keys::Signature;
use crate::numbers::{Epoch, Sequence, View};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PbftVote {
    pub phase: VotePhase,
    pub epoch: Epoch,
    /// Zero in phases that do not depend on the primary.
    pub view: View,
    pub sequence: Sequence,
    pub digest: Hash,
}

/// The kind of a vote. Each variant describes the data that the digest covers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum VotePhase {
    /// The ledger after this batch (§4.3).
    Checkpoint,
    /// A batch that the voter knows to be prepared (§4.2).
    Commit,
    /// The view changes from which the primary starts its view (§4.4).
    NewView,
    /// The batch that the voter accepts at this sequence number. The primary's vote is its
    /// pre-prepare (§4.2).
    Prepare,
    /// The results of this batch, as the root of a Merkle tree (§4.1).
    Reply,
    /// The whole state after this batch, as a snapshot holds it.
    State,
    /// The certificates that the voter carries into the view (§4.4).
    ViewChange,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SignedVote {
    pub vote: PbftVote,
    pub voter: MemberId,
    pub signature: Signature,
}

/// One vote with the signatures of a quorum, in the order of the members' ids.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct QuorumCertificate {
    pub vote: PbftVote,
    pub signatures: Vec<(MemberId, Signature)>,
}

impl PbftVote {
    /// Returns the hash to sign.
    #[must_use]
    pub fn hash(&self, cluster: Hash) -> Hash {
        Hash::of("vote", &(cluster, *self))
    }

    /// Returns whether the votes differ only in their digest. An honest member never signs both.
    #[must_use]
    pub fn contradicts(&self, other: &Self) -> bool {
        self.digest != other.digest && *self == Self { digest: self.digest, ..*other }
    }
}

fields!(PbftVote { phase, epoch, view, sequence, digest });
fields!(SignedVote { vote, voter, signature });
fields!(QuorumCertificate { vote, signatures });
variants!(VotePhase, "the phase of a vote" {
    0 => Prepare, 1 => Commit, 2 => Checkpoint, 3 => ViewChange, 4 => NewView, 5 => State, 6 => Reply,
});

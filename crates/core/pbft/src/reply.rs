//! Signed replies and their verification by clients (§4.1).
//!
//! A client accepts a result when f + 1 members have signed it for its request: one of them is
//! honest.
//!
//! A signature costs as much as a few hundred hashes. So a member puts the results of a batch into
//! a Merkle tree and signs the root once. Each reply carries the path from its leaf to that root.

use alloc::collections::BTreeMap;
use alloc::vec;
use alloc::vec::Vec;

use synod_base::{Bytes, MemberId, fields};

use crate::committee::Committee;
use crate::hash::{Hash, Hasher};
use crate::keys::{PublicKey, Signer, Verifier};
use crate::numbers::{Sequence, View};
use crate::vote::{PbftVote, SignedVote, VotePhase};

/// The Merkle path length for a batch of 2^32 requests.
const PATH_MAX: usize = 32;

/// One member's reply to one request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SignedReply {
    /// The digest of the request, which covers its client and timestamp.
    pub request: Hash,
    pub result: Bytes,
    /// The siblings on the way from the leaf to the root.
    pub path: Vec<Hash>,
    pub root: SignedVote,
}

/// Collects the replies to one request on the client.
#[derive(Debug)]
pub struct ReplyCollector {
    request: Hash,
    /// The sequence number and result that each member signed.
    results: BTreeMap<MemberId, (Sequence, Bytes)>,
    /// The key that each member signed with.
    keys: BTreeMap<MemberId, PublicKey>,
}

/// A result signed by f + 1 members, and thus by at least one honest member.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AgreedResult {
    pub sequence: Sequence,
    pub result: Bytes,
    pub signers: Vec<MemberId>,
    /// Members that signed a different result and are therefore faulty.
    pub dissenters: Vec<MemberId>,
}

impl SignedReply {
    /// Signs a batch's (request digest, result) pairs and returns the replies in the same order.
    #[must_use]
    pub fn sign_all(
        signer: &dyn Signer,
        committee: &Committee,
        voter: MemberId,
        sequence: Sequence,
        results: Vec<(Hash, Bytes)>,
    ) -> Vec<Self> {
        let leaves: Vec<Hash> =
            results.iter().map(|(request, it)| leaf_hash(*request, it)).collect();
        let mut levels = vec![leaves];
        while let Some(level) = levels.last().filter(|level| level.len() > 1) {
            let parents = level.chunks(2).map(|pair| pair.iter().copied().reduce(node_hash));
            levels.push(parents.flatten().collect());
        }
        let Some(digest) = levels.last().and_then(|top| top.first()).copied() else {
            return Vec::new();
        };
        let (phase, epoch) = (VotePhase::Reply, committee.epoch);
        let vote = PbftVote { phase, epoch, view: View::ZERO, sequence, digest };
        let root =
            SignedVote { vote, voter, signature: signer.sign(&vote.hash(committee.cluster)) };
        let reply = |(index, (request, result)): (usize, (Hash, Bytes))| {
            let siblings =
                levels.iter().zip(0..).map(|(level, height)| level.get((index >> height) ^ 1));
            Self { request, result, path: siblings.flatten().copied().collect(), root }
        };
        results.into_iter().enumerate().map(reply).collect()
    }

    /// Verifies the reply against its signer's key in `committee`. The reply's epoch may differ,
    /// because a member signs in the newest epoch it knows.
    #[must_use]
    pub fn is_signed(&self, verifier: &dyn Verifier, committee: &Committee) -> bool {
        let SignedVote { vote, voter, signature } = self.root;
        let root =
            || self.path.iter().copied().fold(leaf_hash(self.request, &self.result), node_hash);
        let claim = committee.claim(vote.hash(committee.cluster), voter, signature);
        vote.phase == VotePhase::Reply
            && self.path.len() <= PATH_MAX
            && vote.digest == root()
            && claim.is_some_and(|claim| verifier.verify(&claim))
    }
}

impl ReplyCollector {
    /// Creates a collector for the request with this digest.
    #[must_use]
    pub fn new(request: Hash) -> Self {
        Self { request, results: BTreeMap::new(), keys: BTreeMap::new() }
    }

    /// Adds a reply; only the first from each member counts. Returns the result once f + 1 members
    /// agree, and again for each later reply, which may reveal a dissenter.
    pub fn add(
        &mut self,
        verifier: &dyn Verifier,
        committee: &Committee,
        reply: &SignedReply,
    ) -> Option<AgreedResult> {
        // Drop replies signed by keys that have left the roster: two rosters together may contain
        // more than f faulty members.
        let key_of = |member: MemberId| committee.roster.member(member).map(|listed| listed.key);
        self.results.retain(|member, _| self.keys.get(member).copied() == key_of(*member));
        let voter = reply.root.voter;
        if reply.request == self.request
            && !self.results.contains_key(&voter)
            && reply.is_signed(verifier, committee)
        {
            self.results.insert(voter, (reply.root.vote.sequence, reply.result.clone()));
            self.keys.extend(key_of(voter).map(|key| (voter, key)));
        }
        self.results.values().find_map(|candidate| {
            let (signers, dissenters): (Vec<_>, _) =
                self.results.keys().partition(|member| self.results[member] == *candidate);
            let (sequence, result) = candidate.clone();
            let is_enough = signers.len() >= committee.roster.weak_quorum();
            is_enough.then_some(AgreedResult { sequence, result, signers, dissenters })
        })
    }
}

fn leaf_hash(request: Hash, result: &[u8]) -> Hash {
    let mut hasher = Hasher::new("reply");
    hasher.update(&request.0);
    hasher.update(result);
    hasher.finish()
}

/// Hashes two children in sorted order, so that a path need not record each sibling's side.
fn node_hash(one: Hash, other: Hash) -> Hash {
    Hash::of("replies", &(one.min(other), one.max(other)))
}

fields!(SignedReply { request, result, path, root });

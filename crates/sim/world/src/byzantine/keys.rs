//! Cheap fake signatures.
//!
//! A signature is the signed hash followed by the signer's key. Byzantine members cannot forge one,
//! because they only get their own [`FakeKey`]s.

use synod_pbft::{Hash, PublicKey, Signature, SignatureClaim, Signer, Verifier};
use synod_record::NodeId;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct FakeKey(PublicKey);

#[derive(Debug)]
pub(super) struct FakeVerifier;

/// Signs with its own key while claiming the victim's public key.
#[derive(Debug)]
pub(super) struct Impostor {
    pub(super) signing_key: FakeKey,
    pub(super) claimed_key: PublicKey,
}

impl FakeKey {
    /// Returns the key of a member or client after `generation` rotations.
    pub(super) fn new(owner: NodeId, generation: u32) -> Self {
        let mut bytes = [0; 32];
        bytes[..4].copy_from_slice(&owner.to_le_bytes());
        bytes[4..8].copy_from_slice(&generation.to_le_bytes());
        Self(PublicKey(bytes))
    }

    pub(super) fn from_public(public: PublicKey) -> Self {
        Self(public)
    }
}

pub(super) fn owner(key: PublicKey) -> NodeId {
    NodeId::from_le_bytes(std::array::from_fn(|index| key.0[index]))
}

impl Verifier for FakeVerifier {
    fn verify(&self, claim: &SignatureClaim) -> bool {
        claim.signature.0[..32] == claim.hash.0 && claim.signature.0[32..] == claim.key.0
    }
}

impl Verifier for FakeKey {
    fn verify(&self, claim: &SignatureClaim) -> bool {
        FakeVerifier.verify(claim)
    }
}

impl Signer for FakeKey {
    fn public_key(&self) -> PublicKey {
        self.0
    }

    fn sign(&self, hash: &Hash) -> Signature {
        let mut bytes = [0; 64];
        bytes[..32].copy_from_slice(&hash.0);
        bytes[32..].copy_from_slice(&self.0.0);
        Signature(bytes)
    }
}

impl Verifier for Impostor {
    fn verify(&self, claim: &SignatureClaim) -> bool {
        FakeVerifier.verify(claim)
    }
}

impl Signer for Impostor {
    fn public_key(&self) -> PublicKey {
        self.claimed_key
    }

    fn sign(&self, hash: &Hash) -> Signature {
        self.signing_key.sign(hash)
    }
}

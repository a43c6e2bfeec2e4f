//! PBFT's signatures: ed25519 over the protocol's hashes.
//!
//! The same key signs TLS handshakes. Handshake messages are longer than a hash, so a signature
//! cannot be reused across the two.

use synod_pbft::{Hash, PublicKey, Signature, SignatureClaim, Signer, Verifier};

use crate::ed25519::{self, SigningKey};

/// An ed25519 verifier that needs no signing key.
#[derive(Clone, Copy, Debug)]
pub struct Ed25519;

impl Verifier for Ed25519 {
    fn verify(&self, claim: &SignatureClaim) -> bool {
        ed25519::verify(&claim.key.0, &claim.hash.0, &claim.signature.0)
    }

    fn verify_all(&self, claims: &[SignatureClaim]) -> bool {
        ed25519::verify_all(claims.iter().map(|it| (&it.key.0, it.hash.0, &it.signature.0)))
    }
}

impl Verifier for SigningKey {
    fn verify(&self, claim: &SignatureClaim) -> bool {
        Ed25519.verify(claim)
    }

    fn verify_all(&self, claims: &[SignatureClaim]) -> bool {
        Ed25519.verify_all(claims)
    }
}

impl Signer for SigningKey {
    fn public_key(&self) -> PublicKey {
        PublicKey(Self::public_key(self))
    }

    fn sign(&self, hash: &Hash) -> Signature {
        Signature(Self::sign(self, &hash.0))
    }
}

//! A process-wide cache of recently verified signatures.
//!
//! A member signs one Merkle root for all replies of a batch. Without the cache, every session in
//! the process would verify that same signature, which dominates a session's cost.

use std::sync::Mutex;

use synod_crypto::Ed25519;
use synod_pbft::{SignatureClaim, Verifier};

/// Valid claims, indexed by the signature's first byte. A slot stays locked during verification, so
/// that another thread with the same claim waits instead of repeating the work.
static VERIFIED: [Mutex<Option<SignatureClaim>>; 256] = [const { Mutex::new(None) }; 256];

/// An [`Ed25519`] verifier that caches valid signatures.
#[derive(Clone, Copy, Debug)]
pub(crate) struct CachingVerifier;

impl Verifier for CachingVerifier {
    fn verify(&self, claim: &SignatureClaim) -> bool {
        let mut slot =
            VERIFIED[usize::from(claim.signature.0[0])].lock().expect("checks do not panic");
        let is_valid = slot.as_ref() == Some(claim) || Ed25519.verify(claim);
        if is_valid {
            *slot = Some(*claim);
        }
        is_valid
    }
}

#[cfg(test)]
mod tests {
    use synod_crypto::ed25519::SigningKey;
    use synod_pbft::{Hash, Signer};

    use super::*;

    #[test]
    fn cached_signature_is_invalid_for_other_key_or_hash() {
        let [key, other] = [1, 2].map(|seed| SigningKey::from_seed([seed; 32]));
        let (hash, signature) = (Hash::ZERO, Signer::sign(&key, &Hash::ZERO));
        let claim = SignatureClaim { key: Signer::public_key(&key), hash, signature };
        for _ in 0..2 {
            assert!(CachingVerifier.verify(&claim));
            assert!(!CachingVerifier.verify(&SignatureClaim { hash: Hash([1; 32]), ..claim }));
            assert!(
                !CachingVerifier
                    .verify(&SignatureClaim { key: Signer::public_key(&other), ..claim })
            );
        }
    }
}

//! Signatures, as far as the protocol knows them.
//!
//! Real members use ed25519. The simulator uses something much faster, which its liars do not forge.

use core::fmt::Debug;

use crate::hash::Hash;
use crate::hex::fixed_bytes;

fixed_bytes!(PublicKey(32));
fixed_bytes!(Signature(64));

/// The claim that the owner of a key has signed a hash.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SignatureClaim {
    pub key: PublicKey,
    pub hash: Hash,
    pub signature: Signature,
}

/// Checks signatures. All members must agree on every signature, whether they check it alone or in
/// a batch. Otherwise a client could make a request that splits them.
pub trait Verifier: Debug + Send + Sync {
    fn verify(&self, claim: &SignatureClaim) -> bool;

    /// Whether all claims hold.
    fn verify_all(&self, claims: &[SignatureClaim]) -> bool {
        claims.iter().all(|claim| self.verify(claim))
    }
}

/// Holds one secret key.
pub trait Signer: Verifier {
    fn public_key(&self) -> PublicKey;

    fn sign(&self, hash: &Hash) -> Signature;
}

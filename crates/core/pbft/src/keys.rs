//! Traits for signing and verifying.
//!
//! Real members use ed25519. The simulator uses a much faster scheme, which its faulty members do
//! not forge.

use core::fmt::Debug;

use crate::hash::Hash;
use crate::hex::fixed_bytes;

fixed_bytes!(PublicKey(32));
fixed_bytes!(Signature(64));

/// An unverified claim that the owner of `key` has signed `hash`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SignatureClaim {
    pub key: PublicKey,
    pub hash: Hash,
    pub signature: Signature,
}

/// Verifies signatures. Single and batch verification must agree on every signature, or a client
/// could craft a request that only some members accept.
pub trait Verifier: Debug + Send + Sync {
    fn verify(&self, claim: &SignatureClaim) -> bool;

    /// Returns whether all signatures are valid.
    fn verify_all(&self, claims: &[SignatureClaim]) -> bool {
        claims.iter().all(|claim| self.verify(claim))
    }
}

/// Signs with one secret key.
pub trait Signer: Verifier {
    fn public_key(&self) -> PublicKey;

    fn sign(&self, hash: &Hash) -> Signature;
}

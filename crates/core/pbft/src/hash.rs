//! SHA-256 hashing. PBFT cannot use the store's own digest, which is a sum of fast hashes that an
//! attacker could forge.
//!
//! Every hash starts with a domain separator, so that a signature is valid for only one purpose.

use alloc::vec::Vec;

use sha2::{Digest as _, Sha256};
use synod_base::Encode;

use crate::hex::fixed_bytes;

fixed_bytes!(
    /// A cryptographic digest.
    Hash(32)
);

impl Hash {
    pub const ZERO: Self = Self([0; 32]);

    /// Hashes a value's canonical encoding.
    #[must_use]
    pub fn of(domain: &str, value: &impl Encode) -> Self {
        // Most values are votes, which fit without growing.
        let mut bytes = Vec::with_capacity(128);
        value.encode(&mut bytes);
        let mut hasher = Hasher::new(domain);
        hasher.update(&bytes);
        hasher.finish()
    }
}

/// An incremental, domain-separated hasher.
#[derive(Clone, Debug)]
pub struct Hasher(Sha256);

impl Hasher {
    #[must_use]
    pub fn new(domain: &str) -> Self {
        Self(Sha256::new().chain_update("synod pbft ").chain_update(domain).chain_update([0]))
    }

    pub fn update(&mut self, bytes: &[u8]) {
        self.0.update(bytes);
    }

    #[must_use]
    pub fn finish(self) -> Hash {
        Hash(self.0.finalize().into())
    }
}

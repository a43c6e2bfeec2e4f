//! Ed25519 private keys.

use std::fmt;

use super::{PublicKey, Signature, to_hex};
use crate::{Error, random};

/// The key with which a member or a client signs. `Debug` shows only its public half.
#[derive(Clone)]
pub struct SigningKey(ed25519_zebra::SigningKey);

impl SigningKey {
    /// Generates a random key.
    ///
    /// # Errors
    /// Fails if the system's random number generator is unavailable, which does not happen after
    /// boot.
    pub fn generate() -> Result<Self, Error> {
        random().map(Self::from_seed)
    }

    /// Derives the key from the secret `seed` (RFC 8032 §5.1.5).
    #[must_use]
    pub fn from_seed(seed: [u8; 32]) -> Self {
        Self(seed.into())
    }

    #[must_use]
    pub fn public_key(&self) -> PublicKey {
        ed25519_zebra::VerificationKeyBytes::from(&self.0).into()
    }

    /// Signs `message` deterministically.
    #[must_use]
    pub fn sign(&self, message: &[u8]) -> Signature {
        self.0.sign(message).to_bytes()
    }

    pub(super) fn seed(&self) -> &[u8] {
        self.0.as_ref()
    }
}

impl fmt::Debug for SigningKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let public_key = to_hex(&self.public_key());
        f.debug_struct("SigningKey").field("public_key", &public_key).finish_non_exhaustive()
    }
}

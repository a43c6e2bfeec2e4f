//! Single and batch signature verification.
//!
//! Decompressed keys are not cached: the batch verifier of `ed25519_zebra` takes only compressed
//! keys, and decompresses each distinct key once per batch.

use std::convert::Infallible;

use ed25519_zebra::{VerificationKey, VerificationKeyBytes, batch};
use rand_core::{TryCryptoRng, TryRng, utils};

use super::{PublicKey, Signature};
use crate::{hmac_sha256, random};

/// Returns whether `signature` is valid for `key` and `message`.
#[must_use]
pub fn verify(key: &PublicKey, message: &[u8], signature: &Signature) -> bool {
    let signature = ed25519_zebra::Signature::from_bytes(signature);
    VerificationKey::try_from(*key).is_ok_and(|key| key.verify(&signature, message).is_ok())
}

/// Returns whether every item passes [`verify`]; `true` if there are none. A single equation checks
/// them all, so an invalid item cannot be identified.
#[must_use]
pub fn verify_all<'a, M: AsRef<[u8]>>(
    items: impl IntoIterator<Item = (&'a PublicKey, M, &'a Signature)>,
) -> bool {
    let mut items = items.into_iter().peekable();
    let Some(first) = items.next() else { return true };
    let rng = items.peek().and_then(|_| BatchRng::new());
    let mut items = std::iter::once(first).chain(items);
    // Verify one by one if there is a single item, for which a batch is no faster, or if no
    // randomness is available, without which a batch is unsound.
    let Some(rng) = rng else {
        return items.all(|(key, message, signature)| verify(key, message.as_ref(), signature));
    };
    let mut batch = batch::Verifier::new();
    for (key, message, signature) in items {
        let signature = ed25519_zebra::Signature::from_bytes(signature);
        batch.queue((VerificationKeyBytes::from(*key), signature, message.as_ref()));
    }
    batch.verify(rng).is_ok()
}

/// Returns whether `key` is not a curve point, so that no signature is valid, or has small order,
/// so that signatures can be forged.
#[must_use]
pub fn is_weak(key: &PublicKey) -> bool {
    // With the neutral point as R and s = 0 the equation is [8][k]A = 0, which holds only if A has
    // small order.
    let mut forged = [0; 64];
    forged[0] = 1;
    VerificationKey::try_from(*key).is_err() || verify(key, b"", &forged)
}

/// The random coefficients of one batch. A signer who knew them could make two wrong signatures
/// cancel out.
///
/// They are HMACs of a counter under a fresh secret. So a batch needs one system call up front, and
/// drawing a coefficient cannot fail.
struct BatchRng {
    secret: [u8; 32],
    counter: u64,
}

impl BatchRng {
    fn new() -> Option<Self> {
        random().ok().map(|secret| Self { secret, counter: 0 })
    }
}

impl TryRng for BatchRng {
    type Error = Infallible;

    fn try_next_u32(&mut self) -> Result<u32, Infallible> {
        utils::next_word_via_fill(self)
    }

    fn try_next_u64(&mut self) -> Result<u64, Infallible> {
        utils::next_word_via_fill(self)
    }

    fn try_fill_bytes(&mut self, bytes: &mut [u8]) -> Result<(), Infallible> {
        for part in bytes.chunks_mut(32) {
            self.counter += 1;
            let block = hmac_sha256(&self.secret, &self.counter.to_le_bytes());
            part.copy_from_slice(&block[..part.len()]);
        }
        Ok(())
    }
}

impl TryCryptoRng for BatchRng {}

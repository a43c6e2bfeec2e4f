//! Ed25519 signatures (RFC 8032), checked by the rules of ZIP 215.
//!
//! RFC 8032 leaves open which edge-case signatures are valid, and libraries differ. An attacker
//! could then craft one that only some members accept. ZIP 215 fixes the rules: every encoding of a
//! point is accepted, `s` must be below the group's order, and the equation is multiplied by the
//! cofactor. So [`verify`] and [`verify_all`] always agree.
//!
//! These rules accept keys for which anyone can sign. A roster must reject them with [`is_weak`].

mod key_file;
mod signing_key;
mod verify;

pub use key_file::KeyFileError;
pub use signing_key::SigningKey;
pub use verify::{is_weak, verify, verify_all};

/// A compressed curve point. Not validated: see [`is_weak`].
pub type PublicKey = [u8; 32];

/// The point `R`, then the scalar `s`.
pub type Signature = [u8; 64];

/// Formats a public key as 64 lowercase hexadecimal digits.
#[must_use]
pub fn to_hex(key: &PublicKey) -> String {
    synod_base::hex(key)
}

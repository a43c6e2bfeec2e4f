//! Ed25519 signatures (RFC 8032), checked by the rules of ZIP 215.
//!
//! RFC 8032 leaves open which odd signatures are valid, and libraries differ. A liar could then make one
//! that convinces some members and not the others. ZIP 215 fixes the rules: every encoding of a point is
//! accepted, `s` must be below the group's order, and the equation is multiplied by the cofactor. So
//! [`verify`] and [`verify_all`] always agree.
//!
//! These rules accept keys for which anyone can sign. A roster must refuse them, with [`is_weak`].

mod key_file;
mod signing_key;
mod verify;

pub use key_file::KeyFileError;
pub use signing_key::SigningKey;
pub use verify::{is_weak, verify, verify_all};

/// A point of the curve in its compressed form, if the key is honest.
pub type PublicKey = [u8; 32];

/// The point `R`, then the scalar `s`.
pub type Signature = [u8; 64];

/// A public key as operators see it: 64 hexadecimal digits in lower case.
#[must_use]
pub fn to_hex(key: &PublicKey) -> String {
    synod_base::hex(key)
}

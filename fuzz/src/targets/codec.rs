//! The round-trip check for canonical encodings.

use synod_base::{Decode, Encode, decode_all, encode_to_vec};

/// Decodes a value, and asserts that it re-encodes to the same bytes.
pub(super) fn round_trip<T: Encode + Decode>(bytes: &[u8]) -> Option<T> {
    let value = decode_all::<T>(bytes).ok()?;
    assert!(encode_to_vec(&value) == bytes, "the decoded value re-encodes to different bytes");
    Some(value)
}

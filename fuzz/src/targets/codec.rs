//! What holds of all canonical bytes.

use synod_base::{Decode, Encode, decode_all, encode_to_vec};

/// Reads a value, which must encode to the very bytes that it was read from.
pub(super) fn round_trip<T: Encode + Decode>(bytes: &[u8]) -> Option<T> {
    let value = decode_all::<T>(bytes).ok()?;
    assert!(encode_to_vec(&value) == bytes, "what was read encodes to other bytes");
    Some(value)
}

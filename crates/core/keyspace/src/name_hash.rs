//! The hash that identifies a stream or an idempotency key.

use alloc::vec::Vec;

use synod_base::{Decode, DecodeError, Encode, Reader};

/// The hash of a name. It must be collision-resistant, because clients choose the names, and two
/// streams with the same hash would be merged.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
// 16-byte alignment would add padding to millions of entries.
#[repr(Rust, packed(8))]
pub struct NameHash(pub(crate) u128);

impl NameHash {
    #[must_use]
    pub fn new(name: &[u8]) -> Self {
        use sha2::Digest as _;
        let hash = sha2::Sha256::digest(name);
        let (half, _) = hash.split_first_chunk().expect("SHA-256 has 32 bytes");
        Self(u128::from_le_bytes(*half))
    }
}

impl Encode for NameHash {
    fn encode(&self, out: &mut Vec<u8>) {
        out.extend(self.0.to_le_bytes());
    }
}

impl Decode for NameHash {
    fn decode(input: &mut Reader<'_>) -> Result<Self, DecodeError> {
        let (low, high) = (u64::decode(input)?, u64::decode(input)?);
        Ok(Self(u128::from(high) << 64 | u128::from(low)))
    }
}

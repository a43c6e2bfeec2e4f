//! Checksums of frames, and the incremental digest of a keyspace.

use core::fmt;

use xxhash_rust::xxh3::{Xxh3, xxh3_64_with_seed, xxh3_128};

use crate::{Decode, DecodeError, Encode, Reader};

/// Returns a 64-bit checksum of `bytes`. The seed binds the bytes to their location (a file, offset
/// or index), so that intact but misplaced bytes fail the check.
#[must_use]
pub fn checksum(seed: u64, bytes: &[u8]) -> u64 {
    xxh3_64_with_seed(bytes, seed)
}

/// Returns the [`checksum`] of the concatenation of `parts`.
#[must_use]
pub fn checksum_of_parts<'a>(seed: u64, parts: impl IntoIterator<Item = &'a [u8]>) -> u64 {
    let mut hasher = Xxh3::with_seed(seed);
    for part in parts {
        hasher.update(part);
    }
    hasher.digest()
}

/// An order-independent digest of a set of items: the sum of their 128-bit hashes modulo 2^128.
///
/// Adding or removing an item costs one hash, regardless of the set's size. The digest detects
/// accidental divergence between members, but not forgery.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct Digest(u128);

impl Digest {
    /// Adds one item by its canonical bytes.
    #[inline]
    pub fn add(&mut self, item: &[u8]) {
        self.0 = self.0.wrapping_add(xxh3_128(item));
    }

    /// Removes one item that was added with the same bytes.
    #[inline]
    pub fn remove(&mut self, item: &[u8]) {
        self.0 = self.0.wrapping_sub(xxh3_128(item));
    }

    /// Adds all items of `other`.
    #[inline]
    pub fn merge(&mut self, other: Self) {
        self.0 = self.0.wrapping_add(other.0);
    }
}

impl fmt::Display for Digest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:032x}", self.0)
    }
}

impl Encode for Digest {
    fn encode(&self, out: &mut alloc::vec::Vec<u8>) {
        self.0.encode(out);
    }
}

impl Decode for Digest {
    fn decode(input: &mut Reader<'_>) -> Result<Self, DecodeError> {
        Ok(Self(u128::decode(input)?))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn checksum_of_parts_matches_whole() {
        let bytes = [7; 1000];
        let parts = [&bytes[..3], &[], &bytes[3..700], &bytes[700..]];
        assert_eq!(checksum_of_parts(5, parts), checksum(5, &bytes));
        assert_ne!(checksum_of_parts(6, parts), checksum(5, &bytes));
    }

    #[test]
    fn digest_ignores_order_and_removed_items() {
        let mut one = Digest::default();
        one.add(b"a");
        one.add(b"b");
        let mut two = Digest::default();
        two.add(b"b");
        two.add(b"c");
        two.add(b"a");
        assert_ne!(one, two);
        two.remove(b"c");
        assert_eq!(one, two);
    }
}

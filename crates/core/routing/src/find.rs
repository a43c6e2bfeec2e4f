//! Byte search that tests eight bytes at a time.
//!
//! Each request head is searched twice for line ends, so it pays to be faster than
//! `iter().position`.

/// Returns the index of the first `byte` in `bytes`.
pub(crate) fn find(byte: u8, bytes: &[u8]) -> Option<usize> {
    const LOW_BITS: u64 = 0x0101_0101_0101_0101;
    const HIGH_BITS: u64 = 0x8080_8080_8080_8080;
    let pattern = LOW_BITS * u64::from(byte);
    let (chunks, rest) = bytes.as_chunks::<8>();
    for (index, chunk) in chunks.iter().enumerate() {
        // The XOR zeroes each matching byte, and the subtraction sets the high bit of the lowest
        // one. Higher bytes may be false positives, but lower bytes never are.
        let diff = u64::from_le_bytes(*chunk) ^ pattern;
        let match_bits = diff.wrapping_sub(LOW_BITS) & !diff & HIGH_BITS;
        if match_bits != 0 {
            return Some(index * 8 + match_bits.trailing_zeros() as usize / 8);
        }
    }
    let index = rest.iter().position(|&other| other == byte)?;
    Some(chunks.len() * 8 + index)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn matches_linear_search(
            bytes in prop::collection::vec(prop_oneof![0u8..4, 126u8..130, 252u8..=255], 0..40),
            byte in prop_oneof![0u8..4, 126u8..130, 252u8..=255],
        ) {
            let index = bytes.iter().position(|&other| other == byte);
            prop_assert_eq!(find(byte, &bytes), index);
        }
    }
}

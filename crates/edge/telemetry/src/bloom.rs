//! A Bloom filter of a block's trace ids, with a false positive rate of about 1 in 3,000.

use xxhash_rust::xxh3::xxh3_64;

const BITS_PER_TRACE: usize = 20;
const PROBES: u32 = 6;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct BloomFilter {
    words: Vec<u64>,
}

impl BloomFilter {
    /// Builds a filter. Ignores duplicates and the all-zero id of rows without a trace.
    pub(crate) fn new(traces: &[[u8; 16]]) -> Self {
        let mut distinct: Vec<_> = traces.iter().filter(|trace| **trace != [0; 16]).collect();
        distinct.sort_unstable();
        distinct.dedup();
        let mut words = vec![0; (distinct.len() * BITS_PER_TRACE).div_ceil(64)];
        for trace in distinct {
            for bit in bits(trace, words.len()) {
                words[bit / 64] |= 1 << (bit % 64);
            }
        }
        Self { words }
    }

    pub(crate) fn may_contain(&self, trace: &[u8; 16]) -> bool {
        !self.words.is_empty()
            && bits(trace, self.words.len())
                .all(|bit| self.words[bit / 64] & (1 << (bit % 64)) != 0)
    }

    pub(crate) fn words(&self) -> &[u64] {
        &self.words
    }

    pub(crate) fn from_words(words: Vec<u64>) -> Self {
        Self { words }
    }
}

/// Returns the bit positions of `trace` in a filter of `words` words. Services choose the ids, so
/// they are hashed first.
fn bits(trace: &[u8; 16], words: usize) -> impl Iterator<Item = usize> {
    let hash = xxh3_64(trace);
    let (first, step) = (hash & 0xffff_ffff, hash >> 32 | 1);
    let count = words as u64 * 64;
    (0..u64::from(PROBES)).map(move |probe| {
        let position = first.wrapping_add(probe.wrapping_mul(step)) & 0xffff_ffff;
        // Spreads 32 bits over the filter without a division.
        usize::try_from((position * count) >> 32).expect("bit index fits in usize")
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_false_negatives_and_few_false_positives() {
        let trace = |number: u64| {
            let mut id = [7; 16];
            id[..8].copy_from_slice(&number.to_le_bytes());
            id
        };
        let traces: Vec<_> = (0..1000).map(trace).collect();
        let filter = BloomFilter::new(&traces);
        assert!(traces.iter().all(|trace| filter.may_contain(trace)));
        let false_positives =
            (1000..101_000).filter(|number| filter.may_contain(&trace(*number))).count();
        assert!(false_positives < 100, "{false_positives} of 100,000");
        assert!(!BloomFilter::new(&[]).may_contain(&trace(1)));
    }
}

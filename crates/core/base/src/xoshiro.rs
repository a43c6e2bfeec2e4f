//! The random number generator of the core crates and the simulator: xoshiro256**, seeded by
//! splitmix64 (Blackman and Vigna, "Scrambled linear pseudorandom number generators", 2021).
//!
//! It is implemented here so that its output never changes: a seed that found a bug must keep
//! reproducing it. It is not cryptographically secure.

/// A deterministic pseudorandom number generator.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Xoshiro256 {
    state: [u64; 4],
}

impl Xoshiro256 {
    /// Creates a generator. Any seed is valid.
    #[must_use]
    pub const fn new(seed: u64) -> Self {
        let (a, seed) = splitmix(seed);
        let (b, seed) = splitmix(seed);
        let (c, seed) = splitmix(seed);
        let (d, _) = splitmix(seed);
        Self { state: [a, b, c, d] }
    }

    /// Returns a uniformly distributed `u64`.
    pub const fn next_u64(&mut self) -> u64 {
        let result = self.state[1].wrapping_mul(5).rotate_left(7).wrapping_mul(9);
        let shifted = self.state[1] << 17;
        self.state[2] ^= self.state[0];
        self.state[3] ^= self.state[1];
        self.state[1] ^= self.state[2];
        self.state[0] ^= self.state[3];
        self.state[2] ^= shifted;
        self.state[3] = self.state[3].rotate_left(45);
        result
    }

    /// Returns a number in `0..bound`, with a bias of at most `bound / 2^64`.
    ///
    /// # Panics
    /// Panics if `bound` is zero.
    pub const fn below(&mut self, bound: u64) -> u64 {
        assert!(bound > 0, "bound must be positive");
        ((self.next_u64() as u128 * bound as u128) >> 64) as u64
    }

    /// Returns `true` with the given probability.
    pub const fn chance(&mut self, parts_per_million: u32) -> bool {
        self.below(1_000_000) < parts_per_million as u64
    }

    /// Derives an independent generator, so that extra draws in one component do not affect
    /// another.
    #[must_use]
    pub const fn fork(&mut self, label: u64) -> Self {
        Self::new(self.next_u64() ^ label.wrapping_mul(0x9e37_79b9_7f4a_7c15))
    }
}

const fn splitmix(seed: u64) -> (u64, u64) {
    let seed = seed.wrapping_add(0x9e37_79b9_7f4a_7c15);
    let z = (seed ^ (seed >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    let z = (z ^ (z >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    (z ^ (z >> 31), seed)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Changing these numbers invalidates every recorded seed.
    #[test]
    fn golden_numbers() {
        let mut rng = Xoshiro256::new(42);
        let numbers = [rng.next_u64(), rng.next_u64(), rng.next_u64()];
        assert_eq!(numbers, GOLDEN);
    }

    const GOLDEN: [u64; 3] =
        [1_546_998_764_402_558_742, 6_990_951_692_964_543_102, 12_544_586_762_248_559_009];

    #[test]
    fn below_covers_its_range() {
        let mut rng = Xoshiro256::new(7);
        let mut seen = [false; 10];
        for _ in 0..1000 {
            seen[usize::try_from(rng.below(10)).expect("fits in usize")] = true;
        }
        assert_eq!(seen, [true; 10]);
    }
}

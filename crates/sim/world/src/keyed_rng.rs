//! Keyed randomness: each random choice derives from the script's seed and a key that identifies
//! the choice.
//!
//! With one shared random stream, removing a message would change every later choice. Here the 17th
//! message from n1 to n2 has its own RNG, independent of all other events, so a failing script can
//! be shrunk step by step.

use synod_base::Xoshiro256;

/// The first part of a key: the kind of choice.
#[derive(Clone, Copy, Debug)]
#[repr(u64)]
pub(crate) enum RngDomain {
    StorageFault = 1,
    Client,
    CoreQuorum,
    Crash,
    Delivery,
    Open,
    StepTime,
    Sync,
    FailedSync,
    // Do not reorder the variants: their values determine each seed's run.
    ChunkDamage,
    Lie,
    TwinSide,
    JobLatency,
    FrontDelay,
}

/// Derives an independent RNG for each key.
#[derive(Clone, Copy, Debug)]
pub(crate) struct KeyedRngs {
    seed: u64,
}

impl KeyedRngs {
    pub(crate) const fn new(seed: u64) -> Self {
        Self { seed }
    }

    /// Returns the RNG for this key.
    pub(crate) const fn rng(self, domain: RngDomain, first: u64, second: u64) -> Xoshiro256 {
        Xoshiro256::new(self.number(domain, first, second))
    }

    /// Returns a pseudorandom number for this key.
    pub(crate) const fn number(self, domain: RngDomain, first: u64, second: u64) -> u64 {
        let mut mixed = self.seed ^ (domain as u64).wrapping_mul(0x9e37_79b9_7f4a_7c15);
        mixed = mix(mixed ^ first.wrapping_mul(0xd6e8_feb8_6659_fd93));
        mix(mixed ^ second.wrapping_mul(0xa076_1d64_78bd_642f))
    }
}

const fn mix(mut x: u64) -> u64 {
    x = (x ^ (x >> 32)).wrapping_mul(0xd6e8_feb8_6659_fd93);
    x = (x ^ (x >> 32)).wrapping_mul(0xd6e8_feb8_6659_fd93);
    x ^ (x >> 32)
}

/// Samples an exponential distribution. Uses only integers, because floating-point logarithms may
/// differ between machines.
pub(crate) fn exponential(rng: &mut Xoshiro256, mean: u64) -> u64 {
    if mean == 0 {
        return 0;
    }
    let uniform = rng.next_u64() | 1;
    let zeros = uniform.leading_zeros();
    let mantissa = if zeros == 63 { 0 } else { (uniform << (zeros + 1)) >> 48 };
    // Compute -log2(uniform / 2^64), then -ln, in 16-bit fixed point. The mantissa's logarithm is
    // approximated linearly, with an error below 0.1.
    let log2 = (u64::from(zeros + 1) << 16) - mantissa;
    let ln = u128::from((log2 * 45_426) >> 16);
    u64::try_from((u128::from(mean) * ln) >> 16).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn distinct_keys_give_distinct_numbers() {
        let rngs = KeyedRngs::new(7);
        let mut seen = Vec::new();
        for domain in [RngDomain::Delivery, RngDomain::Sync] {
            for first in 0..30 {
                for second in 0..30 {
                    seen.push(rngs.number(domain, first, second));
                }
            }
        }
        seen.sort_unstable();
        seen.dedup();
        assert_eq!(seen.len(), 2 * 30 * 30);
        assert_ne!(
            rngs.number(RngDomain::Delivery, 1, 2),
            KeyedRngs::new(8).number(RngDomain::Delivery, 1, 2)
        );
    }

    #[test]
    fn exponential_has_mean_and_long_tail() {
        let mut rng = Xoshiro256::new(3);
        let drawn: Vec<u64> = (0..20_000).map(|_| exponential(&mut rng, 1000)).collect();
        let mean = drawn.iter().sum::<u64>() / 20_000;
        assert!((900..1100).contains(&mean), "{mean}");
        assert!(drawn.iter().any(|drawn| *drawn > 6000));
        assert!(drawn.iter().filter(|drawn| **drawn < 100).count() > 1000);
        assert_eq!(exponential(&mut rng, 0), 0);
    }
}

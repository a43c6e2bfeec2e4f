//! Chance without a stream: every choice that the script leaves open follows from the script's seed
//! and the name of what is chosen.
//!
//! A stream of random numbers would tie everything to everything: one message less, and every later
//! one has another fate. Here the 17th message from n1 to n2 has its own dice, whatever else
//! happens. That is what lets a failing script be made smaller piece by piece.

use synod_base::Xoshiro256;

/// What a choice is about: the first part of its name.
#[derive(Clone, Copy, Debug)]
#[repr(u64)]
pub(crate) enum RngDomain {
    StorageFault = 1,
    Client,
    Core,
    Crash,
    Delivery,
    Open,
    StepTime,
    Sync,
    Unwritten,
    // The numbers decide what seeds mean, so the order is not alphabetical.
    Damage,
    Lie,
    Side,
    Work,
}

/// The dice of a run.
#[derive(Clone, Copy, Debug)]
pub(crate) struct KeyedRngs {
    seed: u64,
}

impl KeyedRngs {
    pub(crate) const fn new(seed: u64) -> Self {
        Self { seed }
    }

    /// The dice of the thing with this name.
    pub(crate) const fn rng(self, domain: RngDomain, first: u64, second: u64) -> Xoshiro256 {
        Xoshiro256::new(self.number(domain, first, second))
    }

    /// A number for the thing with this name.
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

/// A number with an exponential distribution of this mean. Integers only: floating logarithms may
/// differ from one machine to the next.
pub(crate) fn exponential(rng: &mut Xoshiro256, mean: u64) -> u64 {
    if mean == 0 {
        return 0;
    }
    let uniform = rng.next_u64() | 1;
    let zeros = uniform.leading_zeros();
    let mantissa = if zeros == 63 { 0 } else { (uniform << (zeros + 1)) >> 48 };
    // -log2 of uniform / 2^64, and then -ln, in 16-bit fixed point. The logarithm of the mantissa
    // is taken for linear, which is off by less than a tenth.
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

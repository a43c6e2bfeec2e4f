//! Random distributions for script generation.
//!
//! Uses only integers, so that a seed's script does not depend on the platform's floating-point
//! library.

use synod_base::Xoshiro256;

#[derive(Clone, Debug)]
pub(crate) struct ScriptRng {
    inner: Xoshiro256,
}

impl ScriptRng {
    pub(crate) const fn new(seed: u64) -> Self {
        Self { inner: Xoshiro256::new(seed) }
    }

    /// Derives an independent generator for one part of the script.
    pub(crate) const fn fork(&mut self, label: u64) -> Self {
        Self { inner: self.inner.fork(label) }
    }

    /// Samples uniformly from `low..=high`.
    pub(crate) fn uniform(&mut self, low: u64, high: u64) -> u64 {
        assert!(low <= high, "range must not be empty");
        low + self.inner.below(high - low + 1)
    }

    pub(crate) fn uniform_u32(&mut self, low: u32, high: u32) -> u32 {
        u32::try_from(self.uniform(u64::from(low), u64::from(high))).expect("no more than `high`")
    }

    /// Samples from `low..=high` so that each doubling is equally likely.
    pub(crate) fn log_uniform(&mut self, low: u64, high: u64) -> u64 {
        assert!(0 < low && low <= high, "range must be positive and not empty");
        let doublings = (high / low).ilog2();
        let bucket_start = low << self.uniform(0, u64::from(doublings));
        self.uniform(bucket_start, (bucket_start * 2).min(high).max(bucket_start))
    }

    pub(crate) fn log_uniform_u32(&mut self, low: u32, high: u32) -> u32 {
        u32::try_from(self.log_uniform(u64::from(low), u64::from(high)))
            .expect("no more than `high`")
    }

    /// Samples an approximately exponential distribution, as `-mean * ln(u)` for a uniform `u` in
    /// (0, 1). Computes in fixed point with 16 fractional bits, and interpolates the logarithm
    /// linearly between powers of two.
    pub(crate) fn exponential(&mut self, mean: u64) -> u64 {
        const LN_2_FIXED_POINT: u128 = 45_426;
        let sample = self.inner.next_u64() | 1;
        let zeros = sample.leading_zeros();
        let mantissa = (sample << zeros) >> 47; // in [1, 2), fixed point
        let negative_log2 = u128::from((u64::from(zeros) << 16) + (2 << 16) - mantissa);
        u64::try_from((u128::from(mean) * negative_log2 * LN_2_FIXED_POINT) >> 32)
            .unwrap_or(u64::MAX)
    }

    /// Returns `true` with a probability of `percent` percent.
    pub(crate) fn percent(&mut self, percent: u32) -> bool {
        self.inner.chance(percent * 10_000)
    }

    pub(crate) fn pick<'a, T>(&mut self, items: &'a [T]) -> &'a T {
        &items[self.index(items.len())]
    }

    /// Picks a kind with probability proportional to its weight. Returns `None` if all weights are
    /// zero.
    pub(crate) fn weighted<T: Copy>(&mut self, kinds: &[(T, u32)]) -> Option<T> {
        let sum: u64 = kinds.iter().map(|(_, weight)| u64::from(*weight)).sum();
        if sum == 0 {
            return None;
        }
        let mut sample = self.inner.below(sum);
        for (kind, weight) in kinds {
            match sample.checked_sub(u64::from(*weight)) {
                Some(rest) => sample = rest,
                None => return Some(*kind),
            }
        }
        unreachable!("the sample is less than the total weight")
    }

    /// Returns up to `count` distinct items in random order.
    pub(crate) fn sample<T: Clone>(&mut self, items: &[T], count: usize) -> Vec<T> {
        let mut all = items.to_vec();
        self.shuffle(&mut all);
        all.truncate(count);
        all
    }

    pub(crate) fn shuffle<T>(&mut self, items: &mut [T]) {
        for end in (1..items.len()).rev() {
            items.swap(end, self.index(end + 1));
        }
    }

    fn index(&mut self, len: usize) -> usize {
        assert!(len > 0, "cannot pick from an empty slice");
        usize::try_from(self.inner.below(len as u64)).expect("index fits usize")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn exponential_has_given_mean() {
        let mut rng = ScriptRng::new(3);
        let sum: u64 = (0..20_000).map(|_| rng.exponential(1000)).sum();
        let mean = sum / 20_000;
        assert!((930..1070).contains(&mean), "{mean}");
    }

    #[test]
    fn log_uniform_is_balanced() {
        let mut rng = ScriptRng::new(4);
        let samples: Vec<u64> = (0..10_000).map(|_| rng.log_uniform(10, 10_240)).collect();
        assert!(samples.iter().all(|value| (10..=10_240).contains(value)));
        let small = samples.iter().filter(|value| **value <= 320).count();
        assert!((4_000..6_500).contains(&small), "{small}");
    }

    #[test]
    fn never_picks_zero_weight() {
        let mut rng = ScriptRng::new(5);
        let kinds = [("a", 0), ("b", 1), ("c", 3)];
        let samples: Vec<_> = (0..4000).filter_map(|_| rng.weighted(&kinds)).collect();
        let count = |name| samples.iter().filter(|kind| **kind == name).count();
        assert_eq!(count("a"), 0);
        assert!((800..1200).contains(&count("b")));
        assert_eq!(rng.weighted(&[("a", 0)]), None);
    }
}

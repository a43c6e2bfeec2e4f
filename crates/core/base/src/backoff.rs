//! Exponential backoff.

use core::time::Duration;

/// Delays that double from `min` up to `max`. If `min` is larger than `max`, `max` applies.
///
/// This type has no state: the caller keeps either its number of retries or its previous delay.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Backoff {
    /// The first delay.
    pub min: Duration,
    /// The longest delay.
    pub max: Duration,
}

impl Backoff {
    /// Creates a backoff from its first and its longest delay.
    #[must_use]
    pub const fn new(min: Duration, max: Duration) -> Self {
        Self { min, max }
    }

    /// Like [`Backoff::new`], in milliseconds.
    #[must_use]
    pub const fn from_millis(min: u64, max: u64) -> Self {
        Self::new(Duration::from_millis(min), Duration::from_millis(max))
    }

    /// Returns the delay after `retries` earlier retries, so `delay(0)` is the first delay.
    #[inline]
    #[must_use]
    pub fn delay(self, retries: u32) -> Duration {
        let factor = 1_u32.checked_shl(retries).unwrap_or(u32::MAX);
        self.min.saturating_mul(factor).min(self.max)
    }

    /// Returns the delay that follows `previous`. The first delay follows zero.
    #[must_use]
    pub fn after(self, previous: Duration) -> Duration {
        previous.saturating_mul(2).max(self.min).min(self.max)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const BACKOFF: Backoff = Backoff::from_millis(20, 100);

    #[test]
    fn delays_double_up_to_the_maximum() {
        let mut delay = Duration::ZERO;
        for (retries, millis) in (0..).zip([20, 40, 80, 100, 100]) {
            delay = BACKOFF.after(delay);
            assert_eq!(delay.as_millis(), millis);
            assert_eq!(BACKOFF.delay(retries), delay);
        }
    }

    #[test]
    fn large_inputs_do_not_overflow() {
        assert_eq!(BACKOFF.delay(u32::MAX), BACKOFF.max);
        assert_eq!(BACKOFF.after(Duration::MAX), BACKOFF.max);
    }

    #[test]
    fn the_maximum_overrides_a_larger_minimum() {
        let backoff = Backoff::from_millis(50, 10);
        assert_eq!([backoff.delay(0), backoff.after(Duration::ZERO)], [backoff.max; 2]);
    }
}

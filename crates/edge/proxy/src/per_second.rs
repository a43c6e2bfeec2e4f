//! A lock-free rate limit with one-second windows.

use std::sync::atomic::{AtomicU64, Ordering};

/// Lets only so many pass in each second.
#[derive(Debug, Default)]
pub(crate) struct PerSecond {
    /// The second, and how many have passed in it.
    state: AtomicU64,
}

impl PerSecond {
    pub(crate) fn pass(&self, second: u32, max: u32) -> bool {
        let next = |state: u64| {
            let is_same = state >> 32 == u64::from(second);
            let passed = if is_same { state as u32 } else { 0 };
            (passed < max).then(|| u64::from(second) << 32 | u64::from(passed + 1))
        };
        self.state.fetch_update(Ordering::Relaxed, Ordering::Relaxed, next).is_ok()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_second_has_its_own_bound() {
        let bound = PerSecond::default();
        for second in [0, 1, 7] {
            assert_eq!((0..1000).filter(|_| bound.pass(second, 100)).count(), 100);
        }
    }
}

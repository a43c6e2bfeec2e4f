//! A lock-free rate limit with one-second windows.

use std::sync::atomic::{AtomicU64, Ordering};

/// Allows a limited number of events per second.
#[derive(Debug, Default)]
pub(crate) struct PerSecondLimit {
    /// The current second in the high 32 bits, and its event count in the low 32 bits.
    state: AtomicU64,
}

impl PerSecondLimit {
    pub(crate) fn try_acquire(&self, second: u32, max: u32) -> bool {
        let next = |state: u64| {
            let is_same_second = state >> 32 == u64::from(second);
            let count = if is_same_second { state as u32 } else { 0 };
            (count < max).then(|| u64::from(second) << 32 | u64::from(count + 1))
        };
        self.state.fetch_update(Ordering::Relaxed, Ordering::Relaxed, next).is_ok()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn resets_each_second() {
        let limit = PerSecondLimit::default();
        for second in [0, 1, 7] {
            assert_eq!((0..1000).filter(|_| limit.try_acquire(second, 100)).count(), 100);
        }
    }
}

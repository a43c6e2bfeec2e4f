//! Rate-limits warnings that any client can trigger.

use std::sync::Mutex;
use std::time::{Duration, Instant};

const INTERVAL: Duration = Duration::from_secs(10);

/// Allows one warning every ten seconds, and counts the suppressed ones.
#[derive(Debug, Default)]
pub struct LogThrottle(Mutex<(Option<Instant>, u64)>);

impl LogThrottle {
    /// Returns `None` if this warning must be suppressed. Otherwise returns the number suppressed
    /// since the last one.
    pub fn allow(&self, now: Instant) -> Option<u64> {
        let mut state = self.0.lock().expect("lock is not poisoned");
        let (last, suppressed) = &mut *state;
        if last.is_some_and(|last| now.saturating_duration_since(last) < INTERVAL) {
            *suppressed += 1;
            return None;
        }
        *last = Some(now);
        Some(std::mem::take(suppressed))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn counts_suppressed_warnings() {
        let (throttle, start) = (LogThrottle::default(), Instant::now());
        assert_eq!(throttle.allow(start), Some(0));
        assert_eq!(throttle.allow(start), None);
        assert_eq!(throttle.allow(start + INTERVAL / 2), None);
        assert_eq!(throttle.allow(start + INTERVAL), Some(2));
    }
}

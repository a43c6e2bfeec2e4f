//! Warnings that anyone could cause a thousand times a second.

use std::sync::Mutex;
use std::time::{Duration, Instant};

const INTERVAL: Duration = Duration::from_secs(10);

/// Lets one warning pass per ten seconds and counts the others.
#[derive(Debug, Default)]
pub struct LogThrottle(Mutex<(Option<Instant>, u64)>);

impl LogThrottle {
    /// How many were held back since the last one that passed, if this one may.
    pub fn allow(&self, now: Instant) -> Option<u64> {
        let mut state = self.0.lock().expect("nobody panics with it");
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

//! Delays the next scan when changes arrive in quick succession.
//!
//! A service may keep writing to its own watched files. Every scan would then find a change and
//! restart it.

use std::time::Duration;

use synod_base::Backoff;

/// Changes within this time count as rapid. People rarely save that fast several times in a row.
const RAPID_WINDOW: Duration = Duration::from_secs(2);
/// This many consecutive rapid changes indicate a loop.
const LOOP_THRESHOLD: u32 = 4;
const DELAY_MIN: Duration = Duration::from_millis(100);
const DELAY_MAX: Duration = Duration::from_secs(10);

#[derive(Debug, Default)]
pub(super) struct ReloadThrottle {
    delay: Duration,
    /// The number of consecutive rapid changes.
    rapid_changes: u32,
}

impl ReloadThrottle {
    /// Returns the delay before the next scan.
    pub(super) fn delay(&self) -> Duration {
        self.delay
    }

    /// Records a change that arrived `interval` after the delay ended. `is_noop` means that it
    /// replaced nothing. Returns `true` once per restart loop, when a warning is due.
    pub(super) fn on_applied(&mut self, interval: Duration, is_noop: bool) -> bool {
        self.rapid_changes =
            if interval < RAPID_WINDOW { self.rapid_changes.saturating_add(1) } else { 0 };
        let min_delay = match (is_noop, self.rapid_changes >= LOOP_THRESHOLD) {
            (true, _) => DELAY_MIN,
            (false, true) => DELAY_MIN * 10,
            (false, false) => Duration::ZERO,
        };
        self.delay = if min_delay.is_zero() {
            min_delay
        } else {
            Backoff::new(min_delay, DELAY_MAX).after(self.delay)
        };
        !is_noop && self.rapid_changes == LOOP_THRESHOLD
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SHORT_INTERVAL: Duration = Duration::from_millis(500);

    #[test]
    fn warns_once_and_backs_off_in_restart_loop() {
        let mut throttle = ReloadThrottle::default();
        let warnings = (0..20).filter(|_| throttle.on_applied(SHORT_INTERVAL, false)).count();
        assert_eq!((warnings, throttle.delay()), (1, DELAY_MAX));
        assert!(!throttle.on_applied(RAPID_WINDOW, false));
        assert_eq!(throttle.delay(), Duration::ZERO);
    }

    #[test]
    fn allows_a_few_rapid_saves() {
        let mut throttle = ReloadThrottle::default();
        for _ in 1..LOOP_THRESHOLD {
            assert!(!throttle.on_applied(SHORT_INTERVAL, false));
            assert_eq!(throttle.delay(), Duration::ZERO);
        }
    }

    #[test]
    fn backs_off_after_noop_changes() {
        let mut throttle = ReloadThrottle::default();
        assert!(!throttle.on_applied(RAPID_WINDOW, true));
        assert_eq!(throttle.delay(), DELAY_MIN);
        throttle.on_applied(RAPID_WINDOW, true);
        assert_eq!(throttle.delay(), 2 * DELAY_MIN);
    }
}

//! How soon after a change to look for the next one.
//!
//! Something that runs may write where it is built or watched, all the time and for nothing. Each look then
//! finds a change, and would restart what wrote it.

use std::time::Duration;

use synod_base::Backoff;

/// People save less often than this, and seldom several times in a row.
const QUICK: Duration = Duration::from_secs(2);
/// So many quick changes in a row come from a program.
const QUICK_MAX: u32 = 4;
const PAUSE_MIN: Duration = Duration::from_millis(100);
const PAUSE_MAX: Duration = Duration::from_secs(10);

#[derive(Debug, Default)]
pub(super) struct Pace {
    pause: Duration,
    /// How many changes in a row came soon after the one before.
    quick: u32,
}

impl Pace {
    /// How long to wait before the next look.
    pub(super) fn pause(&self) -> Duration {
        self.pause
    }

    /// A change was applied that came so long after the pause; `is_idle` when that replaced nothing. Returns
    /// whether to tell that restarts go in circles: once for each series of them.
    pub(super) fn on_applied(&mut self, came_after: Duration, is_idle: bool) -> bool {
        self.quick = if came_after < QUICK { self.quick.saturating_add(1) } else { 0 };
        let least = match (is_idle, self.quick >= QUICK_MAX) {
            (true, _) => PAUSE_MIN,
            (false, true) => PAUSE_MIN * 10,
            (false, false) => Duration::ZERO,
        };
        self.pause =
            if least.is_zero() { least } else { Backoff::new(least, PAUSE_MAX).after(self.pause) };
        !is_idle && self.quick == QUICK_MAX
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SOON: Duration = Duration::from_millis(500);

    #[test]
    fn restarts_that_go_in_circles_are_told_once_and_come_less_often() {
        let mut pace = Pace::default();
        let told = (0..20).filter(|_| pace.on_applied(SOON, false)).count();
        assert_eq!((told, pace.pause()), (1, PAUSE_MAX));
        assert!(!pace.on_applied(QUICK, false));
        assert_eq!(pace.pause(), Duration::ZERO);
    }

    #[test]
    fn a_few_quick_saves_are_applied_at_once() {
        let mut pace = Pace::default();
        for _ in 1..QUICK_MAX {
            assert!(!pace.on_applied(SOON, false));
            assert_eq!(pace.pause(), Duration::ZERO);
        }
    }

    #[test]
    fn changes_that_replace_nothing_are_looked_at_less_often() {
        let mut pace = Pace::default();
        assert!(!pace.on_applied(QUICK, true));
        assert_eq!(pace.pause(), PAUSE_MIN);
        pace.on_applied(QUICK, true);
        assert_eq!(pace.pause(), 2 * PAUSE_MIN);
    }
}

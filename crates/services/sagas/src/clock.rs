//! The clock of all saga deadlines, sleeps and retries.
//!
//! Uptime measures durations, so setting the wall clock changes none of them. Stored times are still wall-clock
//! times, because users read them and uptime ends with a reboot. Each saga therefore stores a [`Timebase`], which
//! relates its times to uptime. When the wall clock is set, the timebase changes, and the saga's times shift by the
//! same amount. After a reboot or on another machine, only the wall clock is left to compare with.

use std::sync::Arc;

use serde::{Deserialize, Serialize};
use synod_events::UnixClock;

/// Timebases that differ by less are equal: the two clocks cannot be read at the same instant.
const TOLERANCE_MS: u64 = 20;

/// The wall-clock time at which one boot of a machine started.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Timebase {
    boot: u32,
    booted_ms: i64,
}

impl Timebase {
    /// Returns how far the wall clock jumped since `earlier`, or `None` if that is from another
    /// boot.
    pub(crate) fn jump_ms(self, earlier: Self) -> Option<i64> {
        let jump_ms = self.booted_ms.saturating_sub(earlier.booted_ms);
        let jump_ms = if jump_ms.unsigned_abs() < TOLERANCE_MS { 0 } else { jump_ms };
        (self.boot == earlier.boot).then_some(jump_ms)
    }
}

/// A time in milliseconds since the Unix epoch, with its timebase.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Timestamp {
    pub(crate) ms: u64,
    pub(crate) timebase: Timebase,
}

#[derive(Clone)]
pub(crate) struct SagaClock {
    pub(crate) wall_ms: UnixClock,
    pub(crate) uptime_ms: UnixClock,
    /// Identifies the boot that `uptime_ms` counts from.
    pub(crate) boot: u32,
}

impl SagaClock {
    /// Creates a clock that assumes that the wall clock is never set.
    pub(crate) fn new(wall_ms: UnixClock) -> Self {
        Self { uptime_ms: Arc::clone(&wall_ms), wall_ms, boot: 0 }
    }

    pub(crate) fn now(&self) -> Timestamp {
        loop {
            let (uptime_ms, ms) = ((self.uptime_ms)(), (self.wall_ms)());
            // A thread that was preempted between the two readings would see a jump.
            if (self.uptime_ms)().abs_diff(uptime_ms) < TOLERANCE_MS / 4 {
                let booted_ms = ms.wrapping_sub(uptime_ms).cast_signed();
                return Timestamp { ms, timebase: Timebase { boot: self.boot, booted_ms } };
            }
        }
    }

    /// Returns a clock that stays in `timebase` when the wall clock is set.
    pub(crate) fn in_timebase(&self, timebase: Timebase) -> UnixClock {
        let uptime_ms = Arc::clone(&self.uptime_ms);
        Arc::new(move || uptime_ms().saturating_add_signed(timebase.booted_ms))
    }
}

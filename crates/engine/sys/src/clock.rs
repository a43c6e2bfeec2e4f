//! The wall clock as Unix time.

use std::time::{Duration, UNIX_EPOCH};

/// Returns the time since the Unix epoch, or zero if the clock is set before it.
#[must_use]
pub fn unix_time() -> Duration {
    UNIX_EPOCH.elapsed().unwrap_or_default()
}

/// Returns [`unix_time`] in milliseconds.
#[must_use]
pub fn now_ms() -> u64 {
    unix_time().as_millis().try_into().unwrap_or(u64::MAX)
}

/// Returns [`unix_time`] in microseconds.
#[must_use]
pub fn now_us() -> u64 {
    unix_time().as_micros().try_into().unwrap_or(u64::MAX)
}

//! The time since the machine started.

use std::time::Duration;

use rustix::time::{ClockId, clock_gettime};

/// Returns the time since boot, including suspension. Setting the wall clock does not change it.
#[must_use]
pub fn now() -> Duration {
    Duration::try_from(clock_gettime(ClockId::Boottime)).expect("the uptime is not negative")
}

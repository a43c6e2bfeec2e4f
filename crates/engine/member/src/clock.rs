//! The monotonic clock and the wall clock that drive a replica.

use std::time::Instant;

use synod_base::Time;
use synod_sys::clock::unix_time;

/// The clock for timers. It starts at zero when it is created.
#[derive(Clone, Copy, Debug)]
pub(crate) struct MonotonicClock {
    origin: Instant,
}

impl MonotonicClock {
    pub(crate) fn new() -> Self {
        Self { origin: Instant::now() }
    }

    pub(crate) fn now(&self) -> Time {
        self.at(Instant::now())
    }

    pub(crate) fn at(&self, instant: Instant) -> Time {
        Time::ZERO + instant.duration_since(self.origin)
    }
}

/// Returns the wall-clock time for log entries, or zero before 1970.
pub(crate) fn wall_clock() -> Time {
    Time::ZERO + unix_time()
}

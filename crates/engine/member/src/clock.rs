//! The two clocks that a replica is given.

use std::time::Instant;

use synod_base::Time;
use synod_sys::clock::unix_time;

/// A monotone clock for timers, counted from its making.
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

/// The wall clock for entries. Before 1970 it stands still.
pub(crate) fn wall_clock() -> Time {
    Time::ZERO + unix_time()
}

//! A member's clocks: a monotonic clock that only drifts, and a wall clock that can also jump.

use synod_base::Time;

/// The wall time at the start of a run, chosen so that dates look realistic.
const WALL_ORIGIN: u64 = 1_700_000_000_000_000_000;

const MILLION: u128 = 1_000_000;

/// Converts the simulator's true time to one member's local time.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct SimClock {
    rate_ppm: i32,
    offset_ns: i64,
}

impl SimClock {
    /// Creates a clock with this drift and offset. It runs at no less than a tenth of the true
    /// speed.
    pub(crate) fn new(rate_ppm: i32, offset_us: i64) -> Self {
        let rate_ppm = rate_ppm.max(-900_000);
        Self { rate_ppm, offset_ns: offset_us.saturating_mul(1000) }
    }

    /// Returns the monotonic time.
    pub(crate) fn local(self, true_time: Time) -> Time {
        Time::from_nanos(scale(true_time.as_nanos(), self.speed_ppm(), MILLION))
    }

    /// Returns the first true time at which the monotonic clock reaches `local`.
    pub(crate) fn to_true_time(self, local: Time) -> Time {
        let mut nanos = scale(local.as_nanos(), MILLION, self.speed_ppm());
        while self.local(Time::from_nanos(nanos)) < local {
            nanos += 1;
        }
        Time::from_nanos(nanos)
    }

    /// Returns the wall time.
    pub(crate) fn wall(self, true_time: Time) -> Time {
        let wall = WALL_ORIGIN + self.local(true_time).as_nanos();
        Time::from_nanos(wall.saturating_add_signed(self.offset_ns))
    }

    /// Shifts the wall clock.
    pub(crate) fn jump(&mut self, by_us: i64) {
        self.offset_ns = self.offset_ns.saturating_add(by_us.saturating_mul(1000));
    }

    fn speed_ppm(self) -> u128 {
        MILLION.saturating_add_signed(i128::from(self.rate_ppm))
    }
}

fn scale(nanos: u64, numerator: u128, denominator: u128) -> u64 {
    if numerator == denominator {
        return nanos;
    }
    u64::try_from(u128::from(nanos) * numerator / denominator).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn to_true_time_inverts_drift() {
        for rate in [-300_000, -7, 0, 13, 250_000] {
            let clock = SimClock::new(rate, 0);
            for local in [1, 999, 1_000_000_007, 33_333_333_333] {
                let due = clock.to_true_time(Time::from_nanos(local));
                assert!(clock.local(due) >= Time::from_nanos(local));
                let before = Time::from_nanos(due.as_nanos().saturating_sub(2));
                assert!(clock.local(before) < Time::from_nanos(local), "{rate} {local}");
            }
        }
    }

    #[test]
    fn jump_moves_only_wall_clock() {
        let mut clock = SimClock::new(0, 5);
        let now = Time::from_nanos(1000);
        let (local, wall) = (clock.local(now), clock.wall(now));
        clock.jump(-7);
        assert_eq!(clock.local(now), local);
        assert_eq!(wall.since(clock.wall(now)).as_micros(), 7);
    }
}

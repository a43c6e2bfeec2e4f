//! Formats timestamps in the local time zone.

use jiff::Timestamp;
use jiff::tz::TimeZone;

/// When it was, on the clock of whoever reads it, with the date unless that is today's.
pub fn moment(at: Timestamp) -> String {
    local_time(at, Timestamp::now(), &TimeZone::system())
}

/// The same of milliseconds since the Unix epoch.
pub fn moment_ms(at_ms: u64) -> String {
    moment_us(at_ms.saturating_mul(1000))
}

/// The same of microseconds.
pub fn moment_us(at_us: u64) -> String {
    moment(timestamp(at_us))
}

fn timestamp(at_us: u64) -> Timestamp {
    let at_us = i64::try_from(at_us).ok();
    at_us.and_then(|at_us| Timestamp::from_microsecond(at_us).ok()).unwrap_or_default()
}

fn local_time(at: Timestamp, now: Timestamp, zone: &TimeZone) -> String {
    let at = at.to_zoned_datetime(zone.clone());
    let is_today = at.date() == now.to_zoned_datetime(zone.clone()).date();
    at.strftime(if is_today { "%H:%M:%S%.3f" } else { "%Y-%m-%d %H:%M:%S%.3f" }).to_string()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_are_those_of_the_readers_clock() {
        let zone = TimeZone::posix("CET-1CEST,M3.5.0,M10.5.0/3").unwrap();
        let at = |text: &str| text.parse::<Timestamp>().unwrap();
        let check = |line: &str, now: &str, expect: &str| {
            assert_eq!(local_time(at(line), at(now), &zone), expect);
        };
        check("2026-07-01T10:00:00.5Z", "2026-07-01T11:00:00Z", "12:00:00.500");
        check("2026-12-01T22:30:00.1239Z", "2026-12-01T22:31:00Z", "23:30:00.123");
        // The day begins at midnight here, not in Greenwich.
        check("2026-12-01T22:30:00Z", "2026-12-01T23:30:00Z", "2026-12-01 23:30:00.000");
    }
}

//! Formats timestamps in the local time zone.

use jiff::Timestamp;
use jiff::tz::TimeZone;

/// Formats a timestamp in the local time zone. Omits today's date.
pub fn format_time(time: Timestamp) -> String {
    format_in_zone(time, Timestamp::now(), &TimeZone::system())
}

/// Like [`format_time`], for milliseconds since the Unix epoch.
pub fn format_time_ms(unix_ms: u64) -> String {
    format_time_us(unix_ms.saturating_mul(1000))
}

/// Like [`format_time`], for microseconds since the Unix epoch.
pub fn format_time_us(unix_us: u64) -> String {
    format_time(timestamp(unix_us))
}

fn timestamp(unix_us: u64) -> Timestamp {
    let unix_us = i64::try_from(unix_us).ok();
    unix_us.and_then(|unix_us| Timestamp::from_microsecond(unix_us).ok()).unwrap_or_default()
}

fn format_in_zone(time: Timestamp, now: Timestamp, zone: &TimeZone) -> String {
    let time = time.to_zoned_datetime(zone.clone());
    let is_today = time.date() == now.to_zoned_datetime(zone.clone()).date();
    time.strftime(if is_today { "%H:%M:%S%.3f" } else { "%Y-%m-%d %H:%M:%S%.3f" }).to_string()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn formats_in_local_time_zone() {
        let zone = TimeZone::posix("CET-1CEST,M3.5.0,M10.5.0/3").unwrap();
        let parse = |text: &str| text.parse::<Timestamp>().unwrap();
        let check = |time: &str, now: &str, expected: &str| {
            assert_eq!(format_in_zone(parse(time), parse(now), &zone), expected);
        };
        check("2026-07-01T10:00:00.5Z", "2026-07-01T11:00:00Z", "12:00:00.500");
        check("2026-12-01T22:30:00.1239Z", "2026-12-01T22:31:00Z", "23:30:00.123");
        // The date changes at local midnight, not at midnight UTC.
        check("2026-12-01T22:30:00Z", "2026-12-01T23:30:00Z", "2026-12-01 23:30:00.000");
    }
}

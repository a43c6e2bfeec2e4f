//! Computes the times of scheduled events.

use croner::Cron;
use croner::parser::{CronParser, FixedTimeRule};
use jiff::tz::{TimeZone, TimeZoneDatabase};
use jiff::{Timestamp, ZonedDateTime};
use thiserror::Error;

/// Growing look-back windows for missed times, so that a frequent schedule is searched only over a
/// short period.
const WINDOWS_MS: [u64; 4] = [60_000, 3_600_000, 24 * 3_600_000, 32 * 24 * 3_600_000];

/// The times of a cron expression in a time zone.
#[derive(Clone, Debug)]
pub struct CronSchedule {
    cron: Cron,
    zone: TimeZone,
}

#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum CronScheduleError {
    #[error("invalid cron expression {0:?}")]
    InvalidExpression(String),
    #[error("unknown time zone {0:?}")]
    UnknownZone(String),
}

impl CronSchedule {
    /// Parses a cron expression and the IANA name of a time zone.
    ///
    /// # Errors
    /// Fails if the expression is invalid or the zone is unknown.
    pub fn new(cron: &str, zone: &str) -> Result<Self, CronScheduleError> {
        // With this rule, each of several fixed times a day fires exactly once when daylight saving
        // time changes.
        let parser = CronParser::builder().fixed_time_rule(FixedTimeRule::NoWildcard).build();
        let parsed = parser
            .parse(cron)
            .map_err(|_| CronScheduleError::InvalidExpression(cron.to_owned()))?;
        // Prefer the system's database, which may be newer than the bundled one.
        let lookup = TimeZone::get(zone).or_else(|_| TimeZoneDatabase::bundled().get(zone));
        let zone = lookup.map_err(|_| CronScheduleError::UnknownZone(zone.to_owned()))?;
        Ok(Self { cron: parsed, zone })
    }

    /// Returns the first time after `after_ms`, or `None` if there is none for years. Times are in
    /// milliseconds since the Unix epoch.
    #[must_use]
    pub fn next(&self, after_ms: u64) -> Option<u64> {
        let after = Timestamp::from_millisecond(i64::try_from(after_ms).ok()?).ok()?;
        let after: ZonedDateTime = after.to_zoned_datetime(self.zone.clone());
        let next = self.cron.find_next_occurrence(&after, false).ok()?;
        u64::try_from(next.timestamp().as_millisecond()).ok().filter(|next_ms| *next_ms > after_ms)
    }

    /// Returns the last `count_max` times in `(since_ms, now_ms]`, oldest first.
    #[must_use]
    pub fn due_times(&self, since_ms: u64, now_ms: u64, count_max: usize) -> Vec<u64> {
        let windows = WINDOWS_MS.map(|window_ms| now_ms.saturating_sub(window_ms).max(since_ms));
        for from_ms in windows.into_iter().chain([since_ms]) {
            let times = std::iter::successors(self.next(from_ms), |last_ms| self.next(*last_ms));
            let times: Vec<u64> = times.take_while(|time_ms| *time_ms <= now_ms).collect();
            if times.len() >= count_max || from_ms == since_ms {
                return times[times.len().saturating_sub(count_max)..].to_vec();
            }
        }
        Vec::new()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ms(time: &str) -> u64 {
        u64::try_from(time.parse::<Timestamp>().unwrap().as_millisecond()).unwrap()
    }

    #[test]
    fn fires_once_across_dst_changes() {
        let daily = CronSchedule::new("30 2 * * *", "Europe/Berlin").unwrap();
        let next = |after| daily.next(ms(after));
        assert_eq!(next("2026-07-01T00:00:00Z"), Some(ms("2026-07-01T00:30:00Z")));
        // 02:30 does not exist on March 29, and occurs twice on October 25.
        assert_eq!(next("2026-03-29T00:00:00Z"), Some(ms("2026-03-29T01:00:00Z")));
        assert_eq!(next("2026-10-25T00:00:00Z"), Some(ms("2026-10-25T00:30:00Z")));
        assert_eq!(next("2026-10-25T00:30:00Z"), Some(ms("2026-10-26T01:30:00Z")));
        let twice = CronSchedule::new("30 2,14 * * *", "Europe/Berlin").unwrap();
        let next = |after| twice.next(ms(after));
        assert_eq!(next("2026-03-29T00:00:00Z"), Some(ms("2026-03-29T01:00:00Z")));
        assert_eq!(next("2026-10-25T00:30:00Z"), Some(ms("2026-10-25T13:30:00Z")));
    }

    #[test]
    fn finds_latest_missed_times() {
        let check = |cron, since, count_max, expected: &[&str]| {
            let schedule = CronSchedule::new(cron, "UTC").unwrap();
            let due = schedule.due_times(ms(since), ms("2026-12-24T12:00:00Z"), count_max);
            assert_eq!(due, expected.iter().map(|time| ms(time)).collect::<Vec<_>>(), "{cron}");
        };
        check("* * * * * *", "2000-01-01T00:00:00Z", 1, &["2026-12-24T12:00:00Z"]);
        check(
            "@hourly",
            "2026-12-24T10:00:00Z",
            9,
            &["2026-12-24T11:00:00Z", "2026-12-24T12:00:00Z"],
        );
        check("@hourly", "2026-12-24T11:00:00Z", 9, &["2026-12-24T12:00:00Z"]);
        check("@hourly", "2026-12-24T12:00:00Z", 9, &[]);
        check("0 0 29 2 *", "2001-01-01T00:00:00Z", 1, &["2024-02-29T00:00:00Z"]);
    }

    #[test]
    fn rejects_invalid_expression_and_zone() {
        let error = |cron, zone| CronSchedule::new(cron, zone).unwrap_err().to_string();
        assert_eq!(error("soon", "UTC"), "invalid cron expression \"soon\"");
        assert_eq!(error("@daily", "Mars"), "unknown time zone \"Mars\"");
    }
}

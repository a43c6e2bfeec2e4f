//! Formats numbers, times and statuses for display.

use std::fmt::{self, Display};
use std::sync::LazyLock;
use std::time::Duration;

use jiff::tz::TimeZone;
use jiff::{Timestamp, ZonedDateTime};
use synod_controller::ChangeNote;
use synod_sys::clock::now_us;

use crate::window::SECOND_US;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum DisplayUnit {
    Bytes,
    BytesPerSecond,
    Micros,
    Number,
    PerSecond,
    /// A fraction of 1, shown as a percentage.
    Ratio,
}

/// A number with its unit, shown to three significant digits. An unknown value is shown as a dash.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) struct Quantity(pub(crate) Option<f64>, pub(crate) DisplayUnit);

impl Quantity {
    pub(crate) fn micros(us: u64) -> Self {
        Self(Some(us as f64), DisplayUnit::Micros)
    }

    pub(crate) fn bytes(bytes: u64) -> Self {
        Self(Some(bytes as f64), DisplayUnit::Bytes)
    }

    pub(crate) fn is_nonzero(&self) -> bool {
        self.0.is_some_and(|value| value != 0.0)
    }
}

impl Display for Quantity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        const K: f64 = 1024.0;
        const BYTES: &[(f64, &str)] =
            &[(1.0, " B"), (K, " KiB"), (K * K, " MiB"), (K * K * K, " GiB")];
        const MICROS: &[(f64, &str)] = &[(1.0, " µs"), (1e3, " ms"), (1e6, " s")];
        const NUMBER: &[(f64, &str)] =
            &[(1.0, ""), (1e3, "k"), (1e6, "M"), (1e9, "G"), (1e12, "T")];
        let Some(value) = self.0.filter(|value| value.is_finite()) else {
            return f.write_str("–");
        };
        if self.1 == DisplayUnit::Micros && value >= 6e7 {
            let seconds = (value / 1e6) as u64;
            // Round down to the two largest units, such as `2m 55s`.
            let precision = if seconds < 3600 {
                1
            } else if seconds < 86_400 {
                60
            } else {
                3600
            };
            return humantime::format_duration(Duration::from_secs(seconds - seconds % precision))
                .fmt(f);
        }
        let (scales, suffix) = match self.1 {
            DisplayUnit::Bytes => (BYTES, ""),
            DisplayUnit::BytesPerSecond => (BYTES, "/s"),
            DisplayUnit::Micros => (MICROS, ""),
            DisplayUnit::Number => (NUMBER, ""),
            DisplayUnit::PerSecond => (NUMBER, "/s"),
            DisplayUnit::Ratio => (&[(0.01, "%")][..], ""),
        };
        let fitting = scales.iter().rfind(|(size, _)| value.abs() >= size * 0.9995);
        let (size, name) = fitting.unwrap_or(&scales[0]);
        write!(f, "{}{name}{suffix}", three_digits(value / size))
    }
}

fn three_digits(value: f64) -> String {
    let text = match value.abs() {
        0.0 => return "0".to_owned(),
        1e6.. | ..0.001 => return format!("{value:.1e}"),
        99.95.. => return format!("{value:.0}"),
        9.995.. => format!("{value:.1}"),
        0.1.. => format!("{value:.2}"),
        _ => format!("{value:.3}"),
    };
    text.trim_end_matches('0').trim_end_matches('.').to_owned()
}

/// An integer, shown with thousands separators.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Count(pub(crate) u64);

impl Display for Count {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.0 {
            count @ ..1000 => write!(f, "{count}"),
            count => write!(f, "{},{:03}", Self(count / 1000), count % 1000),
        }
    }
}

/// A time in microseconds since the Unix epoch. It is shown in the daemon's zone, with the day unless that is today.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct LocalTime(pub(crate) u64);

static ZONE: LazyLock<TimeZone> = LazyLock::new(TimeZone::system);

impl LocalTime {
    pub(crate) fn from_ms(at_ms: u64) -> Self {
        Self(at_ms.saturating_mul(1000))
    }

    pub(crate) fn of_note(note: &ChangeNote) -> Self {
        Self::from_ms(note.at_ms)
    }

    pub(crate) fn zoned(self) -> ZonedDateTime {
        self.timestamp().to_zoned_datetime(ZONE.clone())
    }

    pub(crate) fn offset_minutes(self) -> i32 {
        ZONE.to_offset(self.timestamp()).seconds() / 60
    }

    fn timestamp(self) -> Timestamp {
        let at = i64::try_from(self.0).ok().and_then(|us| Timestamp::from_microsecond(us).ok());
        at.unwrap_or(Timestamp::MAX)
    }

    pub(crate) fn ago(&self) -> String {
        format!("{} ago", self.age())
    }

    pub(crate) fn age(&self) -> String {
        match now_us().saturating_sub(self.0) / SECOND_US {
            seconds @ ..60 => format!("{seconds} s"),
            seconds @ ..3600 => format!("{} min", seconds / 60),
            seconds @ ..172_800 => format!("{} h", seconds / 3600),
            seconds => format!("{} days", seconds / 86_400),
        }
    }

    pub(crate) fn as_ms(&self) -> u64 {
        self.0 / 1000
    }
}

impl Display for LocalTime {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let at = self.zoned();
        let is_today = at.date() == Self(now_us()).zoned().date();
        write!(f, "{}", at.strftime(if is_today { "%H:%M:%S" } else { "%b %-d %H:%M:%S" }))
    }
}

/// A unified diff.
pub(crate) struct TextDiff(pub(crate) String);

impl TextDiff {
    /// Returns each line with its CSS class.
    pub(crate) fn lines(&self) -> impl Iterator<Item = (&'static str, &str)> {
        self.0.lines().map(|line| match line.chars().next() {
            Some('+') => ("added", line),
            Some('-') => ("removed", line),
            Some(' ') => ("", line),
            _ => ("faint", line),
        })
    }
}

/// A status, spelled as on the command line.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct StatusLabel(pub(crate) String);

impl StatusLabel {
    pub(crate) fn new(label: impl Display) -> Self {
        Self(label.to_string())
    }

    /// Returns the CSS color class.
    pub(crate) fn tone(&self) -> &'static str {
        match &*self.0 {
            "unreachable" | "dead letters" | "degraded" | "exited" | "failed" | "failing"
            | "held" | "lost" | "refused" | "silent" | "stuck" | "unknown" | "unreadable"
            | "critical" | "unready" | "halted" | "reverted" => "bad",
            "backup" | "current" | "done" | "follower" | "leader" | "primary" | "passing"
            | "promoted" | "succeeded" | "ready" => "good",
            "behind" | "changing view" | "draining" | "given-up" | "no voter" | "pending"
            | "rotating" | "running" | "starting" | "stopping" | "undoing" | "updating"
            | "warning" | "observing" | "paused" | "no leader" => "busy",
            _ => "idle",
        }
    }

    /// Returns a sort key that puts failures first.
    pub(crate) fn rank(&self) -> usize {
        ["bad", "busy"].iter().position(|tone| *tone == self.tone()).unwrap_or(2)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn formats_three_digits_and_unit() {
        for (value, unit, expect) in [
            (1234.0, DisplayUnit::Micros, "1.23 ms"),
            (999_900.0, DisplayUnit::Micros, "1 s"),
            (175.5e6, DisplayUnit::Micros, "2m 55s"),
            (100.0, DisplayUnit::PerSecond, "100/s"),
            (0.0333, DisplayUnit::PerSecond, "0.033/s"),
            (0.105, DisplayUnit::Ratio, "10.5%"),
            (0.0, DisplayUnit::Ratio, "0%"),
            (-3.0 * 1024.0, DisplayUnit::Bytes, "-3 KiB"),
            (f64::NAN, DisplayUnit::Number, "–"),
        ] {
            assert_eq!(Quantity(Some(value), unit).to_string(), expect);
        }
        assert_eq!(Count(1_002_030).to_string(), "1,002,030");
    }
}

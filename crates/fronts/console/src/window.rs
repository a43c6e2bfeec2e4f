//! The time window that a page shows. Times are in microseconds since the Unix epoch.

use synod_proxy::SLICE_US;

use crate::error::PageError;
use crate::link::PageUrl;

pub(crate) const SECOND_US: u64 = 1_000_000;
pub(crate) const MINUTE_US: u64 = 60 * SECOND_US;

/// The selectable window lengths. The first is the default.
pub(crate) const RANGES: [&str; 5] = ["5m", "15m", "1h", "24h", "7d"];

/// Approximate number of steps in a chart.
const STEPS: u64 = 60;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct TimeWindow {
    pub(crate) since_us: u64,
    pub(crate) until_us: u64,
    /// Whether the window ends now and moves with the clock.
    pub(crate) is_live: bool,
}

impl TimeWindow {
    /// Parses the parameters `range` and `until`, the latter in Unix milliseconds.
    pub(crate) fn from_url(url: &PageUrl, now_us: u64) -> Result<Self, PageError> {
        let range = url.get("range").unwrap_or(RANGES[0]);
        let length = humantime::parse_duration(range).map_err(|_| {
            PageError::bad_request(format!(
                "`range={range}` is not a valid duration. Use a value such as `15m` or `2h`."
            ))
        })?;
        let length_us = length.as_secs().clamp(10, 31 * 24 * 3600) * SECOND_US;
        let until_us = url.get("until").map(|until| match until.parse::<u64>() {
            Ok(until_ms) => {
                Ok(until_ms.saturating_mul(1000).clamp(length_us, now_us.max(length_us)))
            }
            Err(_) => Err(PageError::bad_request(format!(
                "`until={until}` is not a Unix time in milliseconds."
            ))),
        });
        let until_us = until_us.transpose()?;
        let (is_live, until_us) = (until_us.is_none(), until_us.unwrap_or(now_us));
        Ok(Self { since_us: until_us.saturating_sub(length_us), until_us, is_live })
    }

    pub(crate) fn length_us(self) -> u64 {
        self.until_us - self.since_us
    }

    /// Returns the length of a chart step, a multiple of the gateway's counting slice.
    pub(crate) fn step_us(self) -> u64 {
        (self.length_us() / STEPS).div_ceil(SLICE_US).max(1) * SLICE_US
    }

    /// Returns the start of the first step. Steps are aligned, so that a live chart scrolls without
    /// jitter.
    pub(crate) fn first_step_us(self) -> u64 {
        self.since_us - self.since_us % self.step_us()
    }

    pub(crate) fn steps(self) -> usize {
        (self.until_us - self.first_step_us()).div_ceil(self.step_us()) as usize
    }

    /// Returns each step that overlaps the range, with the length of the overlap.
    pub(crate) fn overlaps(self, from_us: u64, to_us: u64) -> impl Iterator<Item = (usize, u64)> {
        let (first_us, step_us) = (self.first_step_us(), self.step_us());
        let first = (from_us.saturating_sub(first_us) / step_us) as usize;
        let parts = (first..self.steps()).map(move |step| {
            let start_us = first_us + step as u64 * step_us;
            (step, to_us.min(start_us + step_us).saturating_sub(from_us.max(start_us)))
        });
        parts.take_while(|(_, part_us)| *part_us > 0)
    }

    /// Returns the position of `at_us` in the window, from 0 to 100.
    pub(crate) fn percent(self, at_us: u64) -> f64 {
        at_us.saturating_sub(self.since_us).min(self.length_us()) as f64 * 100.0
            / self.length_us().max(1) as f64
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW_US: u64 = 100_000_002 * SECOND_US;

    fn window(query: &str) -> Option<TimeWindow> {
        TimeWindow::from_url(&PageUrl::from_uri(&format!("/?{query}").parse().unwrap()), NOW_US)
            .ok()
    }

    #[test]
    fn clamps_or_rejects_parameters() {
        for query in ["", "range=0s", "range=900y", "until=0", "until=18446744073709551615"] {
            let window = window(query).expect(query);
            assert!((2..=62).contains(&window.steps()) && window.until_us <= NOW_US, "{query}");
        }
        assert_eq!([window("range=soon"), window("until=-1")], [None, None]);
    }

    #[test]
    fn splits_range_across_steps() {
        let window = window("").unwrap();
        let at = |seconds: u64| window.first_step_us() + seconds * SECOND_US;
        let parts: Vec<_> =
            window.overlaps(at(4), at(11)).map(|(step, us)| (step, us / SECOND_US)).collect();
        assert_eq!(parts, [(0, 1), (1, 5), (2, 1)]);
        assert_eq!(window.overlaps(0, at(0)).count(), 0);
    }
}

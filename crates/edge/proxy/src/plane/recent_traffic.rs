//! Request statistics for the last few minutes, in fixed time slices.

use std::collections::VecDeque;

use crate::RouteStats;

/// The length of a slice, in microseconds.
pub const SLICE_US: u64 = 5_000_000;

/// Covers 15 minutes, plus one earlier minute as a baseline.
const SLICES_MAX: u64 = 192;

/// Maximum number of entries across all slices, which amounts to a few megabytes.
const ENTRIES_MAX: usize = 20_000;

/// Recent request statistics. Times are in microseconds since the Unix epoch.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RecentTraffic {
    /// The statistics are complete from this time on.
    pub since_us: u64,
    /// The non-empty slices with their start times, oldest first.
    pub slices: VecDeque<(u64, Vec<RouteStats>)>,
}

impl RecentTraffic {
    pub(super) fn record(&mut self, now_us: u64, services: &[RouteStats]) {
        let current_start_us = now_us - now_us % SLICE_US;
        // Drop slices that lie in the future because the clock was set back.
        self.slices.retain(|(start_us, _)| *start_us <= current_start_us);
        self.since_us = self.since_us.min(now_us);
        if self.slices.back().is_none_or(|(start_us, _)| *start_us < current_start_us) {
            self.evict(current_start_us);
            self.slices.push_back((current_start_us, Vec::new()));
        }
        let (_, slice) = self.slices.back_mut().expect("the current slice exists");
        for delta in services {
            let index = slice.binary_search_by(|stats| {
                (&stats.service, &stats.route).cmp(&(&delta.service, &delta.route))
            });
            match index {
                Ok(index) => slice[index].add(delta),
                Err(index) => slice.insert(index, delta.clone()),
            }
        }
    }

    fn evict(&mut self, now_us: u64) {
        let mut entry_count: usize = self.slices.iter().map(|(_, slice)| slice.len()).sum();
        while let Some((start_us, slice)) = self.slices.front()
            && (entry_count > ENTRIES_MAX || start_us + SLICES_MAX * SLICE_US < now_us)
        {
            entry_count -= slice.len();
            self.since_us = start_us + SLICE_US;
            self.slices.pop_front();
        }
    }

    /// Returns the statistics of `app` in the slices that start at or after `since_us`.
    pub(super) fn for_app(&self, app: &str, since_us: u64) -> Self {
        let is_in_app = |stats: &&RouteStats| {
            stats.service.split_once('/').is_some_and(|(service_app, _)| service_app == app)
        };
        let slices = self.slices.iter().filter(|(start_us, _)| *start_us >= since_us);
        let slices = slices.map(|(start_us, entries)| {
            (*start_us, entries.iter().filter(is_in_app).cloned().collect())
        });
        Self { since_us: self.since_us, slices: slices.collect() }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn one_request(service: &str) -> RouteStats {
        RouteStats {
            service: service.into(),
            responses: [(200, 1)].into(),
            ..RouteStats::default()
        }
    }

    #[test]
    fn sums_by_slice_and_evicts_old_slices() {
        let mut recent = RecentTraffic::default();
        let counts = |recent: &RecentTraffic| -> Vec<(u64, u64)> {
            let slices = recent.for_app("shop", 0).slices.into_iter();
            slices
                .map(|(start_us, entries)| {
                    (start_us / SLICE_US, entries.iter().map(RouteStats::requests).sum())
                })
                .collect()
        };
        recent.record(1, &[one_request("shop/web"), one_request("shopping/web")]);
        recent.record(2, &[one_request("shop/web")]);
        recent.record(SLICE_US, &[one_request("shop/web")]);
        assert_eq!(counts(&recent), [(0, 2), (1, 1)]);
        recent.record((SLICES_MAX + 1) * SLICE_US, &[one_request("shop/web")]);
        assert_eq!(counts(&recent), [(1, 1), (SLICES_MAX + 1, 1)]);
        assert_eq!(recent.since_us, SLICE_US);
    }
}

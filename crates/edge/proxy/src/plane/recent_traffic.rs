//! What services were asked in the last minutes, slice by slice.

use std::collections::VecDeque;

use crate::RouteStats;

/// How long a slice is.
pub const SLICE_US: u64 = 5_000_000;

/// A quarter of an hour, and a minute to compare its beginning with.
const SLICES_MAX: u64 = 192;

/// Counts of so many services and routes are remembered in all slices together, which is a few megabytes.
const ENTRIES_MAX: usize = 20_000;

/// The newest requests. Times are in microseconds since the Unix epoch.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RecentTraffic {
    /// All requests since then are here.
    pub since_us: u64,
    /// Each slice that had requests, by its beginning, the oldest first.
    pub slices: VecDeque<(u64, Vec<RouteStats>)>,
}

impl RecentTraffic {
    pub(super) fn record(&mut self, now_us: u64, services: &[RouteStats]) {
        let current_start_us = now_us - now_us % SLICE_US;
        // After the clock was set back, slices would lie ahead.
        self.slices.retain(|(start_us, _)| *start_us <= current_start_us);
        self.since_us = self.since_us.min(now_us);
        if self.slices.back().is_none_or(|(start_us, _)| *start_us < current_start_us) {
            self.evict(current_start_us);
            self.slices.push_back((current_start_us, Vec::new()));
        }
        let (_, slice) = self.slices.back_mut().expect("there is one by now");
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

    /// Those of an app, in the slices that begin at `since_us` or later.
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

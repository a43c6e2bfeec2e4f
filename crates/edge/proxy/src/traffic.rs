//! What services were asked, counted by service, route, status and latency.
//!
//! A request adds to counters that hang at the configuration by which it was routed, without a lock or an
//! allocation. The next configuration has the same counters. How many there are depends on the manifests
//! alone, and not on what clients send.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, SystemTime};

use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

use crate::rate_limit::PerSecondLimit;

/// In the place of a status: the service kept its client waiting until that left.
pub const NO_RESPONSE: u16 = 0;

/// Whether a request with this status counts against its service.
#[must_use]
pub fn is_failure(status: u16) -> bool {
    status >= 500 || status == NO_RESPONSE
}

/// Up to which latencies, in microseconds, requests are counted together; longer ones are, too.
pub const LATENCY_BOUNDS_US: [u64; 14] = [
    500, 1_000, 2_500, 5_000, 10_000, 25_000, 50_000, 100_000, 250_000, 500_000, 1_000_000,
    2_500_000, 5_000_000, 10_000_000,
];

/// How many statuses of each class are counted: those with a meaning, and in the last place all others.
const SLOTS_PER_CLASS: [usize; 5] = [5, 10, 10, 33, 13];
/// All of those, and [`NO_RESPONSE`] behind them.
const STATUS_SLOTS: usize = 72;

/// What a service was asked by one route, from some moment on.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RouteStats {
    /// `<app>/<service>`; empty for requests that reached none.
    pub service: String,
    /// The route; empty where the service was asked at its own address.
    pub route: String,
    /// How many answers had each status. 199, 299 and so on stand for all others of their class, and
    /// 499 also for clients that left early. Those that waited in vain are at [`NO_RESPONSE`].
    #[serde(rename = "answers")]
    pub responses: BTreeMap<u16, u64>,
    /// How many answers began within each of [`LATENCY_BOUNDS_US`] and not within the one before; the last
    /// number is that of later ones.
    pub latencies: Vec<u64>,
    /// How long all of them took to begin, in microseconds.
    pub sum_us: u64,
}

impl RouteStats {
    /// All requests.
    #[must_use]
    pub fn requests(&self) -> u64 {
        self.responses.values().sum()
    }

    /// Those that count against the service.
    #[must_use]
    pub fn failures(&self) -> u64 {
        self.responses
            .iter()
            .filter(|(status, _)| is_failure(**status))
            .map(|(_, count)| count)
            .sum()
    }

    /// Adds what was counted later.
    pub fn add(&mut self, other: &Self) {
        for (status, count) in &other.responses {
            *self.responses.entry(*status).or_default() += count;
        }
        self.latencies.resize(LATENCY_BOUNDS_US.len() + 1, 0);
        for (sum, count) in self.latencies.iter_mut().zip(&other.latencies) {
            *sum += count;
        }
        self.sum_us += other.sum_us;
    }
}

/// What all services were asked from some moment on.
#[derive(Clone, Debug)]
pub struct TrafficTotals {
    /// By service and route.
    pub services: Vec<RouteStats>,
    /// Up to when that is known. Later it is told again as soon as there is more, within a second or so.
    pub updated_at: SystemTime,
}

/// The counters of one service and route.
#[derive(Debug)]
pub(crate) struct RouteCounters {
    service: String,
    route: String,
    responses: [AtomicU64; STATUS_SLOTS],
    latencies: [AtomicU64; LATENCY_BOUNDS_US.len() + 1],
    sum_us: AtomicU64,
    /// For its spans when others have used up the common bounds.
    pub(crate) span_reserve: PerSecondLimit,
}

impl RouteCounters {
    fn new(service: &str, route: &str) -> Self {
        Self {
            service: service.to_owned(),
            route: route.to_owned(),
            responses: std::array::from_fn(|_| AtomicU64::new(0)),
            latencies: std::array::from_fn(|_| AtomicU64::new(0)),
            sum_us: AtomicU64::new(0),
            span_reserve: PerSecondLimit::default(),
        }
    }

    /// `<app>/<service>`.
    pub(crate) fn service(&self) -> &str {
        &self.service
    }

    /// The route; empty where there is none.
    pub(crate) fn route(&self) -> &str {
        &self.route
    }

    /// Counts an answer that began after `took`.
    pub(crate) fn record(&self, status: u16, elapsed: Duration) {
        let elapsed = u64::try_from(elapsed.as_micros()).unwrap_or(u64::MAX);
        let bucket = LATENCY_BOUNDS_US.partition_point(|bound| *bound < elapsed);
        self.responses[status_slot(status)].fetch_add(1, Ordering::Relaxed);
        self.latencies[bucket].fetch_add(1, Ordering::Relaxed);
        self.sum_us.fetch_add(elapsed, Ordering::Relaxed);
    }

    /// What was counted since this was last called, if there is anything.
    fn take(&self) -> Option<RouteStats> {
        let take = |counter: &AtomicU64| match counter.load(Ordering::Relaxed) {
            0 => 0,
            _ => counter.swap(0, Ordering::Relaxed),
        };
        let statuses = (1..).zip(SLOTS_PER_CLASS).flat_map(|(class, slots)| {
            let status = move |nth| {
                if nth + 1 == slots { class * 100 + 99 } else { class * 100 + nth as u16 }
            };
            (0..slots).map(status)
        });
        let statuses = statuses.chain([NO_RESPONSE]);
        let responses =
            statuses.zip(&self.responses).map(|(status, counter)| (status, take(counter)));
        let responses: BTreeMap<u16, u64> = responses.filter(|(_, count)| *count > 0).collect();
        let stats = RouteStats {
            service: self.service.clone(),
            route: self.route.clone(),
            responses,
            latencies: self.latencies.iter().map(take).collect(),
            sum_us: take(&self.sum_us),
        };
        // A request may be counted in part; the rest is told next time.
        let has_counts =
            !stats.responses.is_empty() || stats.latencies.iter().any(|count| *count > 0);
        has_counts.then_some(stats)
    }
}

/// Where a status is counted.
fn status_slot(status: u16) -> usize {
    if status == NO_RESPONSE {
        return STATUS_SLOTS - 1;
    }
    let class = usize::from(status / 100).clamp(1, 5) - 1;
    let class_offset: usize = SLOTS_PER_CLASS[..class].iter().sum();
    class_offset + usize::from(status % 100).min(SLOTS_PER_CLASS[class] - 1)
}

#[derive(Debug)]
pub(crate) struct TrafficCounters {
    /// By service and route.
    by_route: Mutex<BTreeMap<(String, String), Arc<RouteCounters>>>,
    /// Of requests that no route answers to, or that are not sound.
    pub(crate) unrouted: RouteCounters,
}

impl Default for TrafficCounters {
    fn default() -> Self {
        Self { by_route: Mutex::default(), unrouted: RouteCounters::new("", "") }
    }
}

impl TrafficCounters {
    /// The counters of a service and route, which may be there already.
    pub(crate) fn counters(&self, service: &str, route: &str) -> Arc<RouteCounters> {
        let mut by_route = self.by_route.lock();
        let key = (service.to_owned(), route.to_owned());
        by_route.entry(key).or_insert_with(|| Arc::new(RouteCounters::new(service, route))).clone()
    }

    /// What was counted since this was last called.
    pub(crate) fn take(&self) -> Vec<RouteStats> {
        let mut by_route = self.by_route.lock();
        let mut stats = Vec::new();
        by_route.retain(|_, counters| {
            // Looked at first: who has it may count until then.
            let is_in_use = Arc::strong_count(counters) > 1;
            stats.extend(counters.take());
            is_in_use
        });
        stats.extend(self.unrouted.take());
        stats
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn groups_uncommon_statuses_by_class() {
        let counters = RouteCounters::new("shop/order", "site");
        for status in [100, 200, 204, 226, 404, 429, 431, 451, 499, 500, 511, 599] {
            counters.record(status, Duration::from_millis(1));
        }
        let stats = counters.take().unwrap();
        let expected = [
            (100, 1),
            (200, 1),
            (204, 1),
            (299, 1),
            (404, 1),
            (429, 1),
            (431, 1),
            (499, 2),
            (500, 1),
            (511, 1),
            (599, 1),
        ];
        assert_eq!(stats.responses, BTreeMap::from(expected));
        assert_eq!((stats.latencies[1], stats.sum_us, stats.requests()), (12, 12_000, 12));
        assert_eq!(counters.take(), None);
    }

    #[test]
    fn counters_are_shared_and_removed_when_unused() {
        let traffic = TrafficCounters::default();
        let before = traffic.counters("shop/order", "");
        before.record(200, Duration::from_secs(11));
        let after = traffic.counters("shop/order", "");
        after.record(200, Duration::ZERO);
        drop((before, after));
        let stats = traffic.take();
        assert_eq!((stats.len(), stats[0].requests()), (1, 2));
        assert_eq!((stats[0].latencies[0], stats[0].latencies[14]), (1, 1));
        assert!(traffic.by_route.lock().is_empty());
    }
}

//! Counts requests by service, route, status and latency.
//!
//! The counters are attached to the configuration that routed the request, so a response needs no
//! lock or allocation. They carry over to the next configuration. Their number depends only on the
//! manifests, never on client input.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, SystemTime};

use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use synod_routing::RejectionKind;

use crate::rate_limit::PerSecondLimit;
use crate::rollout::RolloutCounters;

/// The pseudo-status for a request whose client gave up waiting for the service.
pub const NO_RESPONSE: u16 = 0;

/// Returns whether `status` counts as a failure of the service.
#[must_use]
pub fn is_failure(status: u16) -> bool {
    status >= 500 || status == NO_RESPONSE
}

/// Inclusive upper bounds of the latency histogram's buckets, in microseconds. A final bucket holds
/// the rest.
pub const LATENCY_BOUNDS_US: [u64; 14] = [
    500, 1_000, 2_500, 5_000, 10_000, 25_000, 50_000, 100_000, 250_000, 500_000, 1_000_000,
    2_500_000, 5_000_000, 10_000_000,
];

/// The number of counters per status class: one per common status, and a last one for all others.
const SLOTS_PER_CLASS: [usize; 5] = [5, 10, 10, 33, 13];
/// The sum of [`SLOTS_PER_CLASS`], plus a final slot for [`NO_RESPONSE`].
const STATUS_SLOTS: usize = 72;

/// Request statistics for one service and route over some period.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RouteStats {
    /// `<app>/<service>`, or empty for requests that were not routed. `<app>/` for requests that
    /// the route answered itself, including those that its policies refused to forward.
    pub service: String,
    /// The route's name, or empty for requests to the service's own address.
    pub route: String,
    /// Response counts by status. 199, 299 and so on cover the uncommon statuses of their class,
    /// and 499 also covers early disconnects. Clients that gave up after a long wait count under
    /// [`NO_RESPONSE`].
    #[serde(rename = "answers")]
    pub responses: BTreeMap<u16, u64>,
    /// A non-cumulative histogram of the time to the response head, by [`LATENCY_BOUNDS_US`] plus
    /// an overflow bucket.
    pub latencies: Vec<u64>,
    /// The sum of all latencies, in microseconds.
    pub sum_us: u64,
    /// Refused requests, by [policy](RejectionKind::policy).
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub rejections: BTreeMap<String, u64>,
    /// Attempts that a `retry` policy added.
    #[serde(default, skip_serializing_if = "is_default")]
    pub retries: u64,
    /// Instances that a `breaker` ejected.
    #[serde(default, skip_serializing_if = "is_default")]
    pub ejections: u64,
}

fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}

impl RouteStats {
    /// Returns the total number of requests.
    #[must_use]
    pub fn requests(&self) -> u64 {
        self.responses.values().sum()
    }

    /// Returns the number of requests that count as failures of the service.
    #[must_use]
    pub fn failures(&self) -> u64 {
        self.responses
            .iter()
            .filter(|(status, _)| is_failure(**status))
            .map(|(_, count)| count)
            .sum()
    }

    /// Adds the counts of `other`.
    pub fn add(&mut self, other: &Self) {
        for (status, count) in &other.responses {
            *self.responses.entry(*status).or_default() += count;
        }
        self.latencies.resize(LATENCY_BOUNDS_US.len() + 1, 0);
        for (sum, count) in self.latencies.iter_mut().zip(&other.latencies) {
            *sum += count;
        }
        self.sum_us += other.sum_us;
        for (policy, count) in &other.rejections {
            *self.rejections.entry(policy.clone()).or_default() += count;
        }
        self.retries += other.retries;
        self.ejections += other.ejections;
    }
}

/// Cumulative request statistics for all services.
#[derive(Clone, Debug)]
pub struct TrafficTotals {
    /// By service and route.
    pub services: Vec<RouteStats>,
    /// The time of the last update. New requests appear within about a second.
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
    rejections: Mutex<BTreeMap<&'static str, u64>>,
    retries: AtomicU64,
    ejections: AtomicU64,
    /// This route's own span budget, used once the shared limits are exhausted.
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
            rejections: Mutex::default(),
            retries: AtomicU64::new(0),
            ejections: AtomicU64::new(0),
            span_reserve: PerSecondLimit::default(),
        }
    }

    /// Returns `<app>/<service>`.
    pub(crate) fn service(&self) -> &str {
        &self.service
    }

    /// Returns the route's name, which may be empty.
    pub(crate) fn route(&self) -> &str {
        &self.route
    }

    /// Counts a response that started after `elapsed`.
    pub(crate) fn record(&self, status: u16, elapsed: Duration) {
        let elapsed = u64::try_from(elapsed.as_micros()).unwrap_or(u64::MAX);
        let bucket = LATENCY_BOUNDS_US.partition_point(|bound| *bound < elapsed);
        self.responses[status_slot(status)].fetch_add(1, Ordering::Relaxed);
        self.latencies[bucket].fetch_add(1, Ordering::Relaxed);
        self.sum_us.fetch_add(elapsed, Ordering::Relaxed);
    }

    pub(crate) fn record_rejection(&self, kind: RejectionKind) {
        *self.rejections.lock().entry(kind.policy()).or_default() += 1;
    }

    pub(crate) fn record_retry(&self) {
        self.retries.fetch_add(1, Ordering::Relaxed);
    }

    pub(crate) fn record_ejection(&self) {
        self.ejections.fetch_add(1, Ordering::Relaxed);
    }

    /// Returns and resets the counts, or returns `None` if there are none.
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
        let rejections = std::mem::take(&mut *self.rejections.lock());
        let stats = RouteStats {
            service: self.service.clone(),
            route: self.route.clone(),
            responses,
            latencies: self.latencies.iter().map(take).collect(),
            sum_us: take(&self.sum_us),
            rejections: rejections.into_iter().map(|(policy, n)| (policy.to_owned(), n)).collect(),
            retries: take(&self.retries),
            ejections: take(&self.ejections),
        };
        // A concurrent request may be only partly counted. The next call returns the rest.
        let has_counts = !stats.responses.is_empty()
            || stats.latencies.iter().any(|count| *count > 0)
            || !stats.rejections.is_empty()
            || stats.retries + stats.ejections > 0;
        has_counts.then_some(stats)
    }
}

/// Returns the index of the counter for `status`.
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
    /// Counts requests that are invalid or match no route.
    pub(crate) unrouted: RouteCounters,
    pub(crate) rollouts: RolloutCounters,
}

impl Default for TrafficCounters {
    fn default() -> Self {
        Self {
            by_route: Mutex::default(),
            unrouted: RouteCounters::new("", ""),
            rollouts: RolloutCounters::default(),
        }
    }
}

impl TrafficCounters {
    /// Returns the counters for a service and route, creating them if necessary.
    pub(crate) fn counters(&self, service: &str, route: &str) -> Arc<RouteCounters> {
        let mut by_route = self.by_route.lock();
        let key = (service.to_owned(), route.to_owned());
        by_route.entry(key).or_insert_with(|| Arc::new(RouteCounters::new(service, route))).clone()
    }

    /// Returns the counters for the requests of a route that reach no service.
    pub(crate) fn route_counters(&self, app: &str, route: &str) -> Arc<RouteCounters> {
        self.counters(&format!("{app}/"), route)
    }

    /// Returns and resets all counts, and removes unused counters.
    pub(crate) fn take(&self) -> Vec<RouteStats> {
        let mut by_route = self.by_route.lock();
        let mut stats = Vec::new();
        by_route.retain(|_, counters| {
            // Check before taking the counts, because another holder may still add to them.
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

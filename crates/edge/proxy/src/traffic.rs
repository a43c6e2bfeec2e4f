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

use crate::per_second::PerSecond;

/// In the place of a status: the service kept its client waiting until that left.
pub const UNANSWERED: u16 = 0;

/// Whether a request with this status counts against its service.
#[must_use]
pub fn is_failure(status: u16) -> bool {
    status >= 500 || status == UNANSWERED
}

/// Up to which latencies, in microseconds, requests are counted together; longer ones are, too.
pub const LATENCY_BOUNDS_US: [u64; 14] = [
    500, 1_000, 2_500, 5_000, 10_000, 25_000, 50_000, 100_000, 250_000, 500_000, 1_000_000,
    2_500_000, 5_000_000, 10_000_000,
];

/// How many statuses of each class are counted: those with a meaning, and in the last place all others.
const STATUSES: [usize; 5] = [5, 10, 10, 33, 13];
/// All of those, and [`UNANSWERED`] behind them.
const STATUSES_ALL: usize = 72;

/// What a service was asked by one route, from some moment on.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Served {
    /// `<app>/<service>`; empty for requests that reached none.
    pub service: String,
    /// The route; empty where the service was asked at its own address.
    pub route: String,
    /// How many answers had each status. 199, 299 and so on stand for all others of their class, and
    /// 499 also for clients that left early. Those that waited in vain are at [`UNANSWERED`].
    pub answers: BTreeMap<u16, u64>,
    /// How many answers began within each of [`LATENCY_BOUNDS_US`] and not within the one before; the last
    /// number is that of later ones.
    pub latencies: Vec<u64>,
    /// How long all of them took to begin, in microseconds.
    pub sum_us: u64,
}

impl Served {
    /// All requests.
    #[must_use]
    pub fn requests(&self) -> u64 {
        self.answers.values().sum()
    }

    /// Those that count against the service.
    #[must_use]
    pub fn failures(&self) -> u64 {
        self.answers.iter().filter(|(status, _)| is_failure(**status)).map(|(_, count)| count).sum()
    }

    /// Adds what was counted later.
    pub fn add(&mut self, more: &Self) {
        for (status, count) in &more.answers {
            *self.answers.entry(*status).or_default() += count;
        }
        self.latencies.resize(LATENCY_BOUNDS_US.len() + 1, 0);
        for (sum, count) in self.latencies.iter_mut().zip(&more.latencies) {
            *sum += count;
        }
        self.sum_us += more.sum_us;
    }
}

/// What all services were asked from some moment on.
#[derive(Clone, Debug)]
pub struct ServedSoFar {
    /// By service and route.
    pub services: Vec<Served>,
    /// Up to when that is known. Later it is told again as soon as there is more, within a second or so.
    pub until: SystemTime,
}

/// The counters of one service and route.
#[derive(Debug)]
pub(crate) struct Tally {
    service: String,
    route: String,
    answers: [AtomicU64; STATUSES_ALL],
    latencies: [AtomicU64; LATENCY_BOUNDS_US.len() + 1],
    sum_us: AtomicU64,
    /// For its spans when others have used up the common bounds.
    pub(crate) reserve: PerSecond,
}

impl Tally {
    fn new(service: &str, route: &str) -> Self {
        Self {
            service: service.to_owned(),
            route: route.to_owned(),
            answers: std::array::from_fn(|_| AtomicU64::new(0)),
            latencies: std::array::from_fn(|_| AtomicU64::new(0)),
            sum_us: AtomicU64::new(0),
            reserve: PerSecond::default(),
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
    pub(crate) fn count(&self, status: u16, took: Duration) {
        let took = u64::try_from(took.as_micros()).unwrap_or(u64::MAX);
        let latency = LATENCY_BOUNDS_US.partition_point(|bound| *bound < took);
        self.answers[place(status)].fetch_add(1, Ordering::Relaxed);
        self.latencies[latency].fetch_add(1, Ordering::Relaxed);
        self.sum_us.fetch_add(took, Ordering::Relaxed);
    }

    /// What was counted since this was last called, if there is anything.
    fn take(&self) -> Option<Served> {
        let take = |counter: &AtomicU64| match counter.load(Ordering::Relaxed) {
            0 => 0,
            _ => counter.swap(0, Ordering::Relaxed),
        };
        let statuses = (1..).zip(STATUSES).flat_map(|(class, of_class)| {
            let status = move |nth| {
                if nth + 1 == of_class { class * 100 + 99 } else { class * 100 + nth as u16 }
            };
            (0..of_class).map(status)
        });
        let statuses = statuses.chain([UNANSWERED]);
        let answers = statuses.zip(&self.answers).map(|(status, counter)| (status, take(counter)));
        let answers: BTreeMap<u16, u64> = answers.filter(|(_, count)| *count > 0).collect();
        let served = Served {
            service: self.service.clone(),
            route: self.route.clone(),
            answers,
            latencies: self.latencies.iter().map(take).collect(),
            sum_us: take(&self.sum_us),
        };
        // A request may be counted in part; the rest is told next time.
        let is_any = !served.answers.is_empty() || served.latencies.iter().any(|count| *count > 0);
        is_any.then_some(served)
    }
}

/// Where a status is counted.
fn place(status: u16) -> usize {
    if status == UNANSWERED {
        return STATUSES_ALL - 1;
    }
    let class = usize::from(status / 100).clamp(1, 5) - 1;
    let before: usize = STATUSES[..class].iter().sum();
    before + usize::from(status % 100).min(STATUSES[class] - 1)
}

#[derive(Debug)]
pub(crate) struct Traffic {
    /// By service and route.
    tallies: Mutex<BTreeMap<(String, String), Arc<Tally>>>,
    /// Of requests that no route answers to, or that are not sound.
    pub(crate) stray: Tally,
}

impl Default for Traffic {
    fn default() -> Self {
        Self { tallies: Mutex::default(), stray: Tally::new("", "") }
    }
}

impl Traffic {
    /// The counters of a service and route, which may be there already.
    pub(crate) fn tally(&self, service: &str, route: &str) -> Arc<Tally> {
        let mut tallies = self.tallies.lock();
        let key = (service.to_owned(), route.to_owned());
        tallies.entry(key).or_insert_with(|| Arc::new(Tally::new(service, route))).clone()
    }

    /// What was counted since this was last called.
    pub(crate) fn take(&self) -> Vec<Served> {
        let mut tallies = self.tallies.lock();
        let mut served = Vec::new();
        tallies.retain(|_, tally| {
            // Looked at first: who has it may count until then.
            let is_in_use = Arc::strong_count(tally) > 1;
            served.extend(tally.take());
            is_in_use
        });
        served.extend(self.stray.take());
        served
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_status_has_a_place_or_shares_that_of_its_class() {
        let tally = Tally::new("shop/order", "site");
        for status in [100, 200, 204, 226, 404, 429, 431, 451, 499, 500, 511, 599] {
            tally.count(status, Duration::from_millis(1));
        }
        let served = tally.take().unwrap();
        let want = [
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
        assert_eq!(served.answers, BTreeMap::from(want));
        assert_eq!((served.latencies[1], served.sum_us, served.requests()), (12, 12_000, 12));
        assert_eq!(tally.take(), None);
    }

    #[test]
    fn counters_outlast_a_configuration_and_go_when_none_has_them() {
        let traffic = Traffic::default();
        let before = traffic.tally("shop/order", "");
        before.count(200, Duration::from_secs(11));
        let after = traffic.tally("shop/order", "");
        after.count(200, Duration::ZERO);
        drop((before, after));
        let served = traffic.take();
        assert_eq!((served.len(), served[0].requests()), (1, 2));
        assert_eq!((served[0].latencies[0], served[0].latencies[14]), (1, 1));
        assert!(traffic.tallies.lock().is_empty());
    }
}

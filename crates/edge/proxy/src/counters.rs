//! Per-listener request and connection counters.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

/// A listener's live counters and gauges.
#[derive(Debug, Default)]
pub struct ListenerCounters {
    /// Responses by status class, from 1xx at index 0 to 5xx at index 4.
    responses: [AtomicU64; 5],
    requests_in_flight: AtomicU64,
    connections_open: AtomicU64,
    connections: AtomicU64,
    retries: AtomicU64,
}

/// A snapshot of [`ListenerCounters`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ListenerStats {
    /// Responses by status class, from 1xx at index 0 to 5xx at index 4.
    pub responses: [u64; 5],
    /// Requests whose response is not complete yet.
    pub requests_in_flight: u64,
    pub connections_open: u64,
    /// Connections accepted.
    pub connections: u64,
    /// Requests sent a second time.
    pub retries: u64,
}

impl ListenerCounters {
    #[must_use]
    pub fn stats(&self) -> ListenerStats {
        let load = |counter: &AtomicU64| counter.load(Ordering::Relaxed);
        ListenerStats {
            responses: std::array::from_fn(|class| load(&self.responses[class])),
            requests_in_flight: load(&self.requests_in_flight),
            connections_open: load(&self.connections_open),
            connections: load(&self.connections),
            retries: load(&self.retries),
        }
    }

    pub(crate) fn record_response(&self, status: u16) {
        let class = usize::from(status / 100).clamp(1, 5) - 1;
        self.responses[class].fetch_add(1, Ordering::Relaxed);
    }

    pub(crate) fn record_retry(&self) {
        self.retries.fetch_add(1, Ordering::Relaxed);
    }

    pub(crate) fn track_connection(self: &Arc<Self>) -> GaugeGuard {
        self.connections.fetch_add(1, Ordering::Relaxed);
        GaugeGuard::new(self, |counters| &counters.connections_open)
    }

    pub(crate) fn track_request(self: &Arc<Self>) -> GaugeGuard {
        GaugeGuard::new(self, |counters| &counters.requests_in_flight)
    }
}

/// Increments a gauge, and decrements it on drop.
pub(crate) struct GaugeGuard {
    counters: Arc<ListenerCounters>,
    gauge: fn(&ListenerCounters) -> &AtomicU64,
}

impl GaugeGuard {
    fn new(counters: &Arc<ListenerCounters>, gauge: fn(&ListenerCounters) -> &AtomicU64) -> Self {
        gauge(counters).fetch_add(1, Ordering::Relaxed);
        Self { counters: counters.clone(), gauge }
    }
}

impl Drop for GaugeGuard {
    fn drop(&mut self) {
        (self.gauge)(&self.counters).fetch_sub(1, Ordering::Relaxed);
    }
}

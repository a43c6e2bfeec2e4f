//! The loop's counters and gauges.

use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::Relaxed;

/// The gauges are zero while another server runs the loop.
#[derive(Debug, Default)]
pub struct LoopMetrics {
    pub(crate) pods: AtomicUsize,
    pub(crate) interrupted_watches: AtomicUsize,
    pub(crate) writes: AtomicUsize,
    pub(crate) write_errors: AtomicUsize,
}

impl LoopMetrics {
    /// Returns the name, type, help text and value of each metric.
    #[must_use]
    pub fn samples(&self) -> [(&'static str, &'static str, &'static str, usize); 4] {
        let Self { pods, interrupted_watches: watches, writes, write_errors: errors } = self;
        [
            ("synod_kubernetes_pods", "gauge", "Pods of apps.", pods),
            ("synod_kubernetes_interrupted_watches", "gauge", "Watches that are failing.", watches),
            ("synod_kubernetes_writes_total", "counter", "Applies and deletions.", writes),
            ("synod_kubernetes_write_errors_total", "counter", "Writes that failed.", errors),
        ]
        .map(|(name, kind, help, value)| (name, kind, help, value.load(Relaxed)))
    }
}

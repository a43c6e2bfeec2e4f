//! A member's metrics: log sync latency, peer traffic and slow writes.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use synod_net::TransportHandle;
use synod_store::{DurationHistogram, MemberMetrics, PeerTraffic};

use crate::slow_writes::SlowWriteLog;

/// A cloneable handle that reads the metrics at any time.
#[derive(Clone)]
pub(crate) struct MetricsHandle {
    pub(crate) log_syncs: Arc<AtomicHistogram>,
    pub(crate) peers: Option<TransportHandle>,
    pub(crate) slow_writes: SlowWriteLog,
}

impl MetricsHandle {
    pub(crate) fn read(&self) -> MemberMetrics {
        let peers = self.peers.iter().flat_map(TransportHandle::peers);
        let peers = peers.map(|peer| PeerTraffic {
            member: peer.member,
            sent_bytes: peer.sent_bytes,
            dropped: peer.dropped_messages,
            is_connected: peer.feature_level.is_some(),
            is_seen_twice: peer.is_cloned,
        });
        MemberMetrics {
            log_syncs: self.log_syncs.read(),
            peers: peers.collect(),
            slow_writes: self.slow_writes.read(),
        }
    }
}

/// A lock-free histogram of durations.
#[derive(Default)]
pub(crate) struct AtomicHistogram {
    counts: [AtomicU64; DurationHistogram::BOUNDS.len() + 1],
    sum_us: AtomicU64,
}

impl AtomicHistogram {
    pub(crate) fn record(&self, duration: Duration) {
        self.counts[DurationHistogram::bucket_index(duration)].fetch_add(1, Ordering::Relaxed);
        let micros = u64::try_from(duration.as_micros()).unwrap_or(u64::MAX);
        self.sum_us.fetch_add(micros, Ordering::Relaxed);
    }

    fn read(&self) -> DurationHistogram {
        DurationHistogram {
            counts: self.counts.each_ref().map(|count| count.load(Ordering::Relaxed)),
            sum: Duration::from_micros(self.sum_us.load(Ordering::Relaxed)),
        }
    }
}

//! The figures that monitoring reads.

use core::time::Duration;

use synod_base::Revision;
use synod_znode::SessionId;

#[derive(Clone, Debug, Default)]
pub struct ServerStats {
    /// Zero until the mirror is loaded.
    pub zxid: Revision,
    pub traffic: TrafficStats,
    pub connections: Vec<ConnectionStats>,
    pub nodes: u64,
    pub ephemerals: u64,
    /// The sessions of all members.
    pub sessions: u64,
    /// The size of all keys and values.
    pub data_bytes: u64,
    pub watching_connections: usize,
    pub watched_paths: usize,
    pub watches: usize,
}

impl ServerStats {
    /// Returns the number of requests without a response.
    #[must_use]
    pub fn outstanding(&self) -> usize {
        self.connections.iter().map(|connection| connection.outstanding).sum()
    }
}

#[derive(Clone, Debug)]
pub struct ConnectionStats {
    pub address: String,
    pub session: Option<(SessionId, Duration)>,
    /// Requests without a response.
    pub outstanding: usize,
    pub traffic: TrafficStats,
}

#[derive(Clone, Copy, Debug, Default)]
pub struct TrafficStats {
    pub received: u64,
    pub responses: u64,
    pub events: u64,
    pub latency_min: Duration,
    pub latency_max: Duration,
    pub latency_total: Duration,
}

impl TrafficStats {
    #[must_use]
    pub fn sent(&self) -> u64 {
        self.responses + self.events
    }

    pub(crate) fn record_response(&mut self, latency: Duration) {
        let (latency_min, latency_max, latency_total) = (latency, latency, latency);
        self.merge(&Self {
            responses: 1,
            latency_min,
            latency_max,
            latency_total,
            ..Self::default()
        });
    }

    pub(crate) fn merge(&mut self, other: &Self) {
        if self.responses == 0 || other.responses > 0 && other.latency_min < self.latency_min {
            self.latency_min = other.latency_min;
        }
        self.latency_max = self.latency_max.max(other.latency_max);
        self.latency_total += other.latency_total;
        self.received += other.received;
        self.responses += other.responses;
        self.events += other.events;
    }
}

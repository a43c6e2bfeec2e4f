//! What is counted of all connections.

use std::io;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Instant;

use crate::LogThrottle;

/// The connections of all fronts of a process. Clones are the same.
#[derive(Clone, Debug, Default)]
pub struct ConnectionMetrics(Arc<Mutex<Vec<Arc<ConnectionCounters>>>>);

/// The connections of one front so far.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConnectionStats {
    pub front: &'static str,
    /// Those that got a place.
    pub accepted: u64,
    pub open: u64,
    /// Those that came while all places were taken, and waited.
    pub delayed: u64,
    /// Those that ended before the front saw them, by reason: `silent` when they did not agree on keys in
    /// time, `tls` when they do not speak it as they must.
    pub refused: [(&'static str, u64); 2],
}

#[derive(Clone, Copy, Debug)]
pub(crate) enum ConnectionEvent {
    Accepted,
    Delayed,
    Closed,
    HandshakeTimeout,
    HandshakeFailed,
}

#[derive(Debug)]
pub(crate) struct ConnectionCounters {
    pub(crate) front: &'static str,
    /// How often each event has happened.
    events: [AtomicU64; 5],
    /// Of a room that is full, and of a system that hands out no connections.
    warnings: LogThrottle,
    /// Of refused clients. They have a limit of their own, so that they cannot drown the others.
    handshake_warnings: LogThrottle,
}

impl ConnectionMetrics {
    /// What was counted, in the order in which the fronts were opened.
    #[must_use]
    pub fn snapshot(&self) -> Vec<ConnectionStats> {
        let fronts = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        fronts.iter().map(|counters| counters.snapshot()).collect()
    }

    /// Where the connections of a front are counted.
    pub(crate) fn counters(&self, front: &'static str) -> Arc<ConnectionCounters> {
        let mut fronts = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(existing) = fronts.iter().find(|counters| counters.front == front) {
            return Arc::clone(existing);
        }
        let (events, warnings, handshake_warnings) = Default::default();
        let counters = Arc::new(ConnectionCounters { front, events, warnings, handshake_warnings });
        fronts.push(Arc::clone(&counters));
        counters
    }
}

impl ConnectionCounters {
    pub(crate) fn record(&self, event: ConnectionEvent) {
        self.events[event as usize].fetch_add(1, Ordering::Relaxed);
    }

    pub(crate) fn warn(&self, message: &'static str, error: Option<io::Error>) {
        if let Some(more) = self.warnings.allow(Instant::now()) {
            let error = error.map(tracing::field::display);
            tracing::warn!(front = self.front, error, more, "{message}");
        }
    }

    pub(crate) fn warn_handshake_failed(&self, client: Option<SocketAddr>, reason: &io::Error) {
        if let Some(more) = self.handshake_warnings.allow(Instant::now()) {
            let client = client.map(tracing::field::display);
            tracing::warn!(front = self.front, client, %reason, more, "a TLS handshake failed");
        }
    }

    fn snapshot(&self) -> ConnectionStats {
        let count = |event| self.events[event as usize].load(Ordering::Relaxed);
        let accepted = count(ConnectionEvent::Accepted);
        ConnectionStats {
            front: self.front,
            accepted,
            open: accepted.saturating_sub(count(ConnectionEvent::Closed)),
            delayed: count(ConnectionEvent::Delayed),
            refused: [
                ("silent", count(ConnectionEvent::HandshakeTimeout)),
                ("tls", count(ConnectionEvent::HandshakeFailed)),
            ],
        }
    }
}

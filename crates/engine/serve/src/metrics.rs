//! Connection metrics.

use std::io;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Instant;

use crate::LogThrottle;

/// The connection counters of all fronts in a process. Clones share the counters.
#[derive(Clone, Debug, Default)]
pub struct ConnectionMetrics(Arc<Mutex<Vec<Arc<ConnectionCounters>>>>);

/// A snapshot of one front's connection counters.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConnectionStats {
    pub front: &'static str,
    /// Connections admitted by the connection limit.
    pub accepted: u64,
    pub open: u64,
    /// Connections that had to wait because of the connection limit.
    pub delayed: u64,
    /// Connections that closed before reaching the front, by reason: `silent` if the TLS handshake
    /// timed out, and `tls` if it failed.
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
    /// Indexed by [`ConnectionEvent`].
    events: [AtomicU64; 5],
    /// Throttles warnings about the connection limit and accept errors.
    warnings: LogThrottle,
    /// Throttled separately, so that handshake failures cannot crowd out the other warnings.
    handshake_warnings: LogThrottle,
}

impl ConnectionMetrics {
    /// Returns the statistics of each front, in the order in which the fronts were started.
    #[must_use]
    pub fn snapshot(&self) -> Vec<ConnectionStats> {
        let fronts = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        fronts.iter().map(|counters| counters.snapshot()).collect()
    }

    /// Returns the counters of `front`, creating them if necessary.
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
        if let Some(suppressed) = self.warnings.allow(Instant::now()) {
            let error = error.map(tracing::field::display);
            tracing::warn!(front = self.front, error, more = suppressed, "{message}");
        }
    }

    pub(crate) fn warn_handshake_failed(&self, client: Option<SocketAddr>, reason: &io::Error) {
        if let Some(suppressed) = self.handshake_warnings.allow(Instant::now()) {
            let client = client.map(tracing::field::display);
            tracing::warn!(
                front = self.front,
                client,
                %reason,
                more = suppressed,
                "a TLS handshake failed"
            );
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

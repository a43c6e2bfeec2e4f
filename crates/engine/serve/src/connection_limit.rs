//! Limits the number of concurrent connections.

use std::sync::Arc;

use tokio::sync::Semaphore;

use crate::metrics::{ConnectionCounters, ConnectionEvent};

/// A limit on concurrent connections. Clones share the limit.
///
/// At the limit, new clients wait in the listen backlog. Listeners for operators therefore get a
/// separate limit, since they are needed most under overload.
#[derive(Clone, Debug)]
pub struct ConnectionLimit(Arc<Semaphore>);

/// Counts one connection against the limit until it is dropped.
pub(crate) struct ConnectionPermit {
    limit: ConnectionLimit,
    pub(crate) counters: Arc<ConnectionCounters>,
}

impl ConnectionLimit {
    #[must_use]
    pub fn new(max_connections: usize) -> Self {
        Self(Arc::new(Semaphore::new(max_connections.min(Semaphore::MAX_PERMITS))))
    }

    /// Waits for a permit for an accepted connection.
    pub(crate) async fn acquire(&self, counters: &Arc<ConnectionCounters>) -> ConnectionPermit {
        let permit = match self.0.try_acquire() {
            Ok(permit) => permit,
            Err(_) => {
                counters.record(ConnectionEvent::Delayed);
                counters.warn("connection limit reached; new connections wait", None);
                self.0.acquire().await.expect("the semaphore is never closed")
            }
        };
        permit.forget();
        counters.record(ConnectionEvent::Accepted);
        ConnectionPermit { limit: self.clone(), counters: Arc::clone(counters) }
    }
}

impl Drop for ConnectionPermit {
    fn drop(&mut self) {
        self.counters.record(ConnectionEvent::Closed);
        self.limit.0.add_permits(1);
    }
}

//! Places for connections.

use std::sync::Arc;

use tokio::sync::Semaphore;

use crate::metrics::{ConnectionCounters, ConnectionEvent};

/// How many connections there may be at once. Clones have their places in common.
///
/// When all are taken, others wait in the kernel's queue. So what operators ask over has a room of its
/// own: they need an answer most when clients crowd in.
#[derive(Clone, Debug)]
pub struct ConnectionLimit(Arc<Semaphore>);

/// A connection's place, which is free again when this is dropped.
pub(crate) struct ConnectionPermit {
    limit: ConnectionLimit,
    pub(crate) counters: Arc<ConnectionCounters>,
}

impl ConnectionLimit {
    /// A room with so many places.
    #[must_use]
    pub fn new(max_connections: usize) -> Self {
        Self(Arc::new(Semaphore::new(max_connections.min(Semaphore::MAX_PERMITS))))
    }

    /// A place for a connection that is there, as soon as there is one.
    pub(crate) async fn acquire(&self, counters: &Arc<ConnectionCounters>) -> ConnectionPermit {
        let permit = match self.0.try_acquire() {
            Ok(permit) => permit,
            Err(_) => {
                counters.record(ConnectionEvent::Delayed);
                counters.warn("all places for connections are taken; others wait", None);
                self.0.acquire().await.expect("it is never closed")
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

//! Tells whoever probes instances of those that take no connections.

use std::fmt;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

/// How long an instance that goes on failing is not told of again.
const AGAIN: Duration = Duration::from_secs(1);

/// An instance that refused a connection, closed one before it responded, or returned a 5xx status.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FailedConnection<'a> {
    /// How people know its service: `<app>/<service>`.
    pub service: &'a str,
    /// Its id.
    pub instance: &'a str,
    /// Where it should listen.
    pub address: SocketAddr,
}

/// What is done at a [`FailedConnection`]. An instance that fails many requests is told of once a second.
#[derive(Clone)]
pub struct OnFailedConnection(Arc<dyn Fn(FailedConnection<'_>) + Send + Sync>);

impl OnFailedConnection {
    /// Calls `told`, while a request waits: it must not block.
    pub fn new(told: impl Fn(FailedConnection<'_>) + Send + Sync + 'static) -> Self {
        Self(Arc::new(told))
    }

    pub(crate) fn tell(&self, failed: FailedConnection<'_>) {
        (self.0)(failed);
    }
}

impl fmt::Debug for OnFailedConnection {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("OnFailedConnection")
    }
}

/// When an instance was last told of.
#[derive(Default)]
pub(crate) struct Told(Mutex<Option<Instant>>);

impl Told {
    /// Whether it is time to tell of it; then it counts as done.
    pub(crate) fn is_due(&self) -> bool {
        let mut last = self.0.lock();
        let is_due = last.is_none_or(|last| last.elapsed() >= AGAIN);
        if is_due {
            *last = Some(Instant::now());
        }
        is_due
    }
}

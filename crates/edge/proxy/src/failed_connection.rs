//! Tells whoever probes instances of those that take no connections.

use std::fmt;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

/// How long an instance that goes on failing is not told of again.
const REPORT_INTERVAL: Duration = Duration::from_secs(1);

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
    pub fn new(callback: impl Fn(FailedConnection<'_>) + Send + Sync + 'static) -> Self {
        Self(Arc::new(callback))
    }

    pub(crate) fn call(&self, failed: FailedConnection<'_>) {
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
pub(crate) struct ReportThrottle(Mutex<Option<Instant>>);

impl ReportThrottle {
    /// Whether it is time to tell of it; then it counts as done.
    pub(crate) fn try_acquire(&self) -> bool {
        let mut last = self.0.lock();
        let is_due = last.is_none_or(|last| last.elapsed() >= REPORT_INTERVAL);
        if is_due {
            *last = Some(Instant::now());
        }
        is_due
    }
}

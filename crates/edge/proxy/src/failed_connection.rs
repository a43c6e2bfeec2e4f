//! Reports failing instances to the health checker.

use std::fmt;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

/// Minimum interval between reports about the same instance.
const REPORT_INTERVAL: Duration = Duration::from_secs(1);

/// An instance that refused a connection, closed one before it responded, or returned a 5xx status.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FailedConnection<'a> {
    /// `<app>/<service>`.
    pub service: &'a str,
    /// The instance ID.
    pub instance: &'a str,
    pub address: SocketAddr,
}

/// A callback for each [`FailedConnection`], called at most once per second and instance.
#[derive(Clone)]
pub struct OnFailedConnection(Arc<dyn Fn(FailedConnection<'_>) + Send + Sync>);

impl OnFailedConnection {
    /// Wraps `callback`, which runs on the request path and must not block.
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

/// Rate-limits the reports about one instance. Holds the time of the last report.
#[derive(Default)]
pub(crate) struct ReportThrottle(Mutex<Option<Instant>>);

impl ReportThrottle {
    /// Returns whether a report is allowed now, and if so records it.
    pub(crate) fn try_acquire(&self) -> bool {
        let mut last = self.0.lock();
        let is_due = last.is_none_or(|last| last.elapsed() >= REPORT_INTERVAL);
        if is_due {
            *last = Some(Instant::now());
        }
        is_due
    }
}

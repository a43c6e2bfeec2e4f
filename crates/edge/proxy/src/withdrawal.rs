//! Drains the endpoints that were removed from the configuration.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::{Instant, timeout_at};

use crate::pool::EndpointPool;

/// Tracks removed endpoints, which get no new requests, until their in-flight requests finish.
///
/// A request counts from before its connection is opened until the last byte of its response.
/// Upgraded and TCP connections do not count: they may never end, and their clients notice when the
/// endpoint exits.
pub struct Withdrawal {
    endpoints: Vec<Arc<EndpointPool>>,
    deadline: Instant,
}

impl Withdrawal {
    pub(crate) fn new(endpoints: Vec<Arc<EndpointPool>>, timeout: Duration) -> Self {
        endpoints.iter().for_each(|endpoint| endpoint.withdraw());
        Self { endpoints, deadline: Instant::now() + timeout }
    }

    /// Returns whether all requests have finished.
    #[must_use]
    pub fn is_drained(&self) -> bool {
        self.endpoints.iter().all(|endpoint| endpoint.in_flight().is_empty())
    }

    /// Waits until all requests have finished, or until
    /// [`drain_timeout`](crate::ProxyOptions::drain_timeout) has passed since the configuration
    /// changed.
    ///
    /// Cancel safety: may be dropped and called again.
    pub async fn drained(&self) {
        let all_finished = async {
            for endpoint in &self.endpoints {
                endpoint.in_flight().wait_until_empty().await;
            }
        };
        if timeout_at(self.deadline, all_finished).await.is_err() {
            tracing::info!("timed out draining an endpoint that still has requests in flight");
        }
    }
}

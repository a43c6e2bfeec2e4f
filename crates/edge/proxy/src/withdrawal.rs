//! Endpoints that left the configuration, until they are done.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::{Instant, timeout_at};

use crate::pool::EndpointPool;

/// Endpoints that a new configuration does without. They get no request any more; this tells when
/// they have answered those they had.
///
/// Requests count from before their connection is opened to the last byte of their answer. Upgraded
/// connections and those of TCP listeners do not: no end of them can be foreseen, and their peers
/// see the endpoint go.
pub struct Withdrawal {
    endpoints: Vec<Arc<EndpointPool>>,
    deadline: Instant,
}

impl Withdrawal {
    pub(crate) fn new(endpoints: Vec<Arc<EndpointPool>>, timeout: Duration) -> Self {
        endpoints.iter().for_each(|endpoint| endpoint.withdraw());
        Self { endpoints, deadline: Instant::now() + timeout }
    }

    /// Whether there is nothing to wait for.
    #[must_use]
    pub fn is_drained(&self) -> bool {
        self.endpoints.iter().all(|endpoint| endpoint.in_flight().is_empty())
    }

    /// Completes when the last request is answered, or when
    /// [`withdrawal_max`](crate::ProxyOptions::drain_timeout) has passed since the configuration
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
            tracing::info!("a withdrawn endpoint still has requests; they are not waited for");
        }
    }
}

//! Tracks contact with the leader, for the headers of stale reads.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use synod_store::Cluster;
use tokio::time::{Instant, sleep, timeout};

const POLL_INTERVAL: Duration = Duration::from_millis(250);
const STATUS_TIMEOUT: Duration = Duration::from_secs(2);

#[derive(Clone, Default)]
pub(crate) struct LeaderContact(Arc<AtomicU64>);

impl LeaderContact {
    /// Returns the time since the member last knew a leader, or 0 if it knows one.
    pub(crate) fn millis_without_leader(&self) -> u64 {
        self.0.load(Ordering::Relaxed)
    }

    pub(crate) async fn run(self, cluster: Arc<dyn Cluster>) {
        let mut last_contact = Instant::now();
        loop {
            sleep(POLL_INTERVAL).await;
            let status = timeout(STATUS_TIMEOUT, cluster.status()).await;
            let now = Instant::now();
            if matches!(status, Ok(Ok(status)) if status.leader.is_some()) {
                last_contact = now;
            }
            self.0.store((now - last_contact).as_millis() as u64, Ordering::Relaxed);
        }
    }
}

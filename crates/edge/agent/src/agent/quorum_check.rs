//! Tells whether a cluster's node can reach servers that have a quorum.

use std::sync::Arc;
use std::time::Duration;

use synod_store::{Consistency, KeyRange, RangeRequest, SYNOD, Store};
use tokio::sync::Mutex;
use tokio::time::{Instant, timeout};

/// Longer than most elections.
const READ_TIMEOUT: Duration = Duration::from_secs(2);
/// The time for which a failed check is not repeated.
pub(super) const RECHECK_INTERVAL: Duration = Duration::from_secs(1);

pub(crate) struct QuorumCheck {
    store: Arc<dyn Store>,
    /// Locked during a check, so that concurrent callers wait for only one timeout.
    failed_at: Mutex<Option<Instant>>,
}

impl QuorumCheck {
    pub(super) fn new(store: Arc<dyn Store>) -> Self {
        Self { store, failed_at: Mutex::default() }
    }

    pub(super) fn store(&self) -> &dyn Store {
        &*self.store
    }

    pub(super) async fn is_cut_off(&self) -> bool {
        let mut failed_at = self.failed_at.lock().await;
        if failed_at.is_none_or(|at| at.elapsed() >= RECHECK_INTERVAL) {
            let request = RangeRequest::new(SYNOD, KeyRange::key("\0"));
            let read = timeout(READ_TIMEOUT, self.store.range(request, Consistency::Linearizable));
            *failed_at = (!matches!(read.await, Ok(Ok(_)))).then(Instant::now);
        }
        failed_at.is_some()
    }
}

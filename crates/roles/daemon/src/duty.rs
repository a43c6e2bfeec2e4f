//! Chooses the one server that sends a cluster's alerts, or exports its telemetry.

use std::sync::Arc;
use std::time::Duration;

use synod_controller::LoopCandidate;
use synod_store::{Consistency, KeyRange, RangeRequest, SYNOD, Store};
use synod_task::{TaskKind, Tasks};
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout};

use crate::store_handle::StoreHandle;

const LEASE_TTL: Duration = Duration::from_secs(10);
const QUORUM_CHECK_INTERVAL: Duration = Duration::from_secs(2);

/// Competes for `loops/duties/<duty>`, and publishes whether this server must act. A server without
/// a quorum acts too, because duplicates are better than silence during an outage.
pub(crate) fn start(
    duty: &'static str,
    store_handle: &StoreHandle,
    tasks: &Tasks,
) -> watch::Receiver<bool> {
    let (store, holder) = (Arc::clone(&store_handle.store), store_handle.node.clone());
    let candidate = LoopCandidate { store, name: "duties", holder, lease_ttl: LEASE_TTL };
    let ((is_active, receiver), shutdown) = (watch::channel(false), tasks.child());
    tasks.spawn(TaskKind::long_running(duty).graceful(), async move {
        loop {
            let epoch = tokio::select! {
                biased;
                () = shutdown.cancelled() => return,
                epoch = candidate.acquire(duty) => epoch,
                () = act_without_quorum(&*candidate.store, &is_active) => return,
            };
            is_active.send_replace(true);
            tokio::select! {
                () = shutdown.cancelled() => return candidate.release(&epoch).await,
                () = candidate.hold(&epoch) => {}
            }
        }
    });
    receiver
}

/// Never returns.
async fn act_without_quorum(store: &dyn Store, is_active: &watch::Sender<bool>) {
    let mut last_quorum = Instant::now();
    loop {
        let read =
            store.range(RangeRequest::new(SYNOD, KeyRange::key("\0")), Consistency::Linearizable);
        if let Ok(Ok(_)) = timeout(QUORUM_CHECK_INTERVAL, read).await {
            last_quorum = Instant::now();
            is_active.send_replace(false);
        } else if last_quorum.elapsed() >= LEASE_TTL {
            is_active.send_replace(true);
        }
        // The store does not announce the loss of its quorum.
        sleep(QUORUM_CHECK_INTERVAL).await;
    }
}

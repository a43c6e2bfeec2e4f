//! The store as the agent and the data plane see it.

use std::sync::Arc;
use std::time::Duration;

use synod_cache::CachedStore;
use synod_jobs::keys;
use synod_store::{Consistency, Error, KeyRange, Op, Put, RangeRequest, SYNOD, Store, Txn};
use synod_task::{TaskKind, Tasks};
use tokio::time::timeout;

use crate::store_handle::StoreHandle;

/// The time that a stopped daemon's node counts as live, which must cover a restart or an upgrade.
const RESTART_LEASE_TTL: Duration = Duration::from_secs(20);
/// The longest that unreachable servers delay a shutdown.
const EXTEND_TIMEOUT: Duration = Duration::from_secs(1);

/// Returns a cache in a cluster, and the store itself otherwise.
pub(crate) async fn open(handle: &StoreHandle, tasks: &Tasks) -> Result<Arc<dyn Store>, Error> {
    if handle.peers.is_none() {
        return Ok(Arc::clone(&handle.store));
    }
    let (cache, follow) = CachedStore::load(Arc::clone(&handle.store)).await?;
    tasks.spawn(TaskKind::long_running("store-cache"), follow);
    Ok(cache)
}

/// Moves the liveness record of a cluster's node to a lease that lasts until the next daemon runs.
pub(crate) async fn extend_liveness(handle: &StoreHandle) {
    if handle.peers.is_none() {
        return;
    }
    let extended = async {
        let request = RangeRequest::new(SYNOD, KeyRange::key(keys::node(&handle.node)));
        let found = handle.store.range(request, Consistency::Linearizable).await?;
        let Some(record) = found.kvs.first() else { return Ok(()) };
        let lease = handle.store.lease_grant(None, RESTART_LEASE_TTL).await?;
        let put = Put::new(SYNOD, record.key.clone(), record.value.clone()).with_lease(lease.id);
        handle.store.txn(Txn::new(vec![Op::Put(put)])).await.map(drop)
    };
    if !matches!(timeout(EXTEND_TIMEOUT, extended).await, Ok(Ok(()))) {
        tracing::warn!(
            "failed to extend the node's lease; it may expire before the next daemon runs"
        );
    }
}

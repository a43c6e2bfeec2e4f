//! Sets up the tree's keyspace.

use std::sync::Arc;
use std::time::Duration;

use synod_controller::StoreBackoff;
use synod_keyspace::{Command, HistoryBudget, RequestOrigin};
use synod_store::{Error, KeyspaceId, Store};

use crate::{DEFAULT_QUOTA_BYTES, KEYSPACE};

/// Only a mirror whose connection to a remote store broke reads the history. The default budget
/// keeps 10,000 revisions of any size, and a multi can have a megabyte.
const HISTORY: HistoryBudget =
    HistoryBudget { bytes: 16 << 20, age: Duration::from_secs(3600), revisions_min: 1 };

/// Waits for a quorum.
pub(crate) async fn create(store: &dyn Store) -> Result<KeyspaceId, Error> {
    let mut backoff = StoreBackoff::default();
    loop {
        match store.create_keyspace(KEYSPACE, DEFAULT_QUOTA_BYTES).await {
            Err(Error::Busy | Error::Unknown { .. } | Error::Unreachable { .. }) => {
                backoff.wait().await;
            }
            result => return result,
        }
    }
}

/// Retries until it succeeds, because a new cluster has yet to raise its feature level.
pub(crate) async fn limit_history(store: Arc<dyn Store>, keyspace: KeyspaceId) {
    let command = Command::SetBudgets { keyspace, quota_bytes: None, history: Some(HISTORY) };
    let mut backoff = StoreBackoff::default();
    while store.apply_once(RequestOrigin::default(), command.clone()).await.is_err() {
        backoff.wait().await;
    }
}

//! Applies an app's retention settings to the store.

use std::future::pending;
use std::sync::Arc;

use synod_controller::StoreBackoff;
use synod_keyspace::{Command, RecordRetention, RequestOrigin};
use synod_spec::App;
use synod_store::{Error, KeyspaceId, Store};
use tokio::sync::watch;

/// Applies the retention of each new manifest, and never returns. Also applies it at startup,
/// because an earlier daemon may have crashed before doing so.
pub(crate) async fn run(
    store: Arc<dyn Store>,
    keyspace: KeyspaceId,
    mut manifests: watch::Receiver<Arc<App>>,
) {
    let mut applied = None;
    loop {
        let desired = manifests.borrow_and_update().retention;
        if applied.replace(desired) != Some(desired) {
            set_retention(&*store, keyspace, desired).await;
        }
        if manifests.changed().await.is_err() {
            return pending().await;
        }
    }
}

async fn set_retention(store: &dyn Store, keyspace: KeyspaceId, desired: synod_spec::Retention) {
    let synod_spec::Retention { age, bytes, count } = desired;
    // The store treats zero as unlimited.
    let bytes = bytes.unwrap_or_default();
    let retention = Some(RecordRetention { age, bytes, records: count.unwrap_or_default().into() });
    let mut backoff = StoreBackoff::default();
    loop {
        let command = Command::SetRetention { keyspace, quota_bytes: None, retention };
        match store.apply_once(RequestOrigin::default(), command).await {
            Ok(_) | Err(Error::Stopped { .. } | Error::Unsupported { .. }) => return,
            Err(error) => {
                tracing::warn!(%error, "failed to set event retention; retrying");
                backoff.wait().await;
            }
        }
    }
}

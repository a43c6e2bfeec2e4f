//! The two tasks that read the store's events for all watchers.
//!
//! | reader | activity | until |
//! |---|---|---|
//! | head | reads new events | no subscriber is left |
//! | | pauses, and polls the newest revision | a client subscribes |
//! | history | catches up lagging watchers | no lagging watcher has outbox capacity |
//! | | waits | a watcher requests a past revision, or a full outbox drains |

use std::future::pending;
use std::sync::Arc;
use std::time::Duration;

use synod_keyspace::Error as KeyspaceError;
use synod_store::{
    Error as StoreError, KeyRange, KeyspaceId, Revision, Store, Watch, WatchRequest,
};
use synod_task::TaskKind;

use super::hub::WatchHub;
use crate::Error;
use crate::status_cache::StatusCache;
use crate::sync::{Tasks, sleep, timeout};

const HEAD_READER: TaskKind = TaskKind::long_running("etcd-watch-head");
const HISTORY_READER: TaskKind = TaskKind::long_running("etcd-watch-past");
const SHUTDOWN: TaskKind = TaskKind::transient("etcd-watch-farewell").graceful();

/// The backoff after the store reports that it is busy.
const RETRY_DELAY: Duration = Duration::from_millis(20);

/// The interval at which the paused head reader polls the newest revision.
const POLL_INTERVAL: Duration = Duration::from_millis(200);

impl WatchHub {
    /// Starts a hub that watches `keyspace` from its current revision.
    pub(crate) async fn start(
        store: &Arc<dyn Store>,
        keyspace: KeyspaceId,
        status_cache: Arc<StatusCache>,
        tasks: &Tasks,
    ) -> Result<Arc<Self>, StoreError> {
        let hub = Arc::new(Self::new(keyspace, status_cache));
        let watch = hub.watch(&**store, None).await?;
        hub.skip_to(watch.start());
        tasks.spawn(HEAD_READER, read_head(Arc::clone(&hub), Arc::clone(store), watch));
        tasks.spawn(HISTORY_READER, read_history(Arc::clone(&hub), Arc::clone(store)));
        tasks.spawn(SHUTDOWN, close_on_shutdown(Arc::clone(&hub), tasks.clone()));
        Ok(hub)
    }

    async fn watch(&self, store: &dyn Store, from: Option<Revision>) -> Result<Watch, StoreError> {
        loop {
            let request = WatchRequest { keyspace: self.keyspace, range: KeyRange::all(), from };
            match store.watch(request).await {
                Err(StoreError::Busy) => sleep(RETRY_DELAY).await,
                result => return result,
            }
        }
    }
}

/// Ends all streams at shutdown, so that clients fail over at once and their connections can close.
async fn close_on_shutdown(hub: Arc<WatchHub>, tasks: Tasks) {
    tasks.cancelled().await;
    hub.close(Error::Stopped);
}

async fn read_head(hub: Arc<WatchHub>, store: Arc<dyn Store>, mut watch: Watch) {
    let error = loop {
        match watch.next().await {
            Ok(batch) => {
                hub.advance(&batch);
                if hub.try_pause() {
                    drop(watch);
                    match wait_for_subscriber(&hub, &*store).await {
                        Ok(new_watch) => {
                            hub.resume(new_watch.start());
                            watch = new_watch;
                        }
                        Err(error) => break error,
                    }
                }
            }
            // This reader missed events, but they may affect no watcher. The history reader decides
            // that for each watcher.
            Err(StoreError::Rejected(KeyspaceError::Compacted { .. })) => {
                match hub.watch(&*store, None).await {
                    Ok(new_watch) => {
                        hub.skip_to(new_watch.start());
                        watch = new_watch;
                    }
                    Err(error) => break error,
                }
            }
            Err(error) => break error,
        }
    };
    close_and_park(&hub, error).await;
}

/// Fails all watchers with `error`, then parks. The store has failed, so the process is about to
/// exit.
async fn close_and_park(hub: &WatchHub, error: StoreError) {
    hub.close(error.into());
    pending::<()>().await;
}

/// Waits for a subscriber, and returns a new watch. Meanwhile polls the newest revision, which
/// response headers need.
async fn wait_for_subscriber(hub: &WatchHub, store: &dyn Store) -> Result<Watch, StoreError> {
    while timeout(POLL_INTERVAL, hub.wake_head_reader.notified()).await.is_err() {
        match store.stats(hub.keyspace).await {
            Ok(stats) => hub.observe_revision(stats.revision),
            // Retry at the next poll.
            Err(StoreError::Busy) => {}
            Err(error) => return Err(error),
        }
    }
    hub.watch(store, None).await
}

async fn read_history(hub: Arc<WatchHub>, store: Arc<dyn Store>) {
    loop {
        hub.wake_history_reader.notified().await;
        while let Some(mut pass) = hub.start_pass() {
            let catch_up = async {
                let mut watch = hub.watch(&*store, Some(pass.from)).await?;
                while !hub.advance_pass(&mut pass, &watch.next().await?) {}
                Ok(())
            };
            match catch_up.await {
                Ok(()) => {}
                Err(StoreError::Rejected(KeyspaceError::Compacted { compacted, .. })) => {
                    hub.cancel_compacted(compacted);
                }
                Err(error) => close_and_park(&hub, error).await,
            }
        }
    }
}

//! The two who read the store's history for everybody: one at its head, one in the past.
//!
//! | reader | while | until |
//! |---|---|---|
//! | head | reads | no client is left |
//! | | rests, and looks now and then for the newest revision | a client comes |
//! | past | leads those who lag | nobody lags whose outbox has room |
//! | | waits | a watcher wants the past, or one that lags has room again |

use std::future::pending;
use std::sync::Arc;
use std::time::Duration;

use synod_keyspace::Error as Refusal;
use synod_store::{
    Error as StoreError, KeyRange, KeyspaceId, Revision, Store, Watch, WatchRequest,
};
use synod_task::TaskKind;

use super::hub::Hub;
use crate::Error;
use crate::standing::Standing;
use crate::sync::{Tasks, sleep, timeout};

const HEAD: TaskKind = TaskKind::long_running("etcd-watch-head");
const PAST: TaskKind = TaskKind::long_running("etcd-watch-past");
const FAREWELL: TaskKind = TaskKind::transient("etcd-watch-farewell").graceful();

/// How long a busy store is left alone.
const PAUSE: Duration = Duration::from_millis(20);

/// How old the newest revision that is known may be while nobody watches.
const LOOK_EVERY: Duration = Duration::from_millis(200);

impl Hub {
    /// A hub that follows `keyspace` from now on.
    pub(crate) async fn start(
        store: &Arc<dyn Store>,
        keyspace: KeyspaceId,
        standing: Arc<Standing>,
        tasks: &Tasks,
    ) -> Result<Arc<Self>, StoreError> {
        let hub = Arc::new(Self::new(keyspace, standing));
        let watch = hub.watch(&**store, None).await?;
        hub.skip_to(watch.start());
        tasks.spawn(HEAD, read_head(Arc::clone(&hub), Arc::clone(store), watch));
        tasks.spawn(PAST, read_past(Arc::clone(&hub), Arc::clone(store)));
        tasks.spawn(FAREWELL, say_farewell(Arc::clone(&hub), tasks.clone()));
        Ok(hub)
    }

    async fn watch(&self, store: &dyn Store, from: Option<Revision>) -> Result<Watch, StoreError> {
        loop {
            let request = WatchRequest { keyspace: self.keyspace, range: KeyRange::all(), from };
            match store.watch(request).await {
                Err(StoreError::Busy) => sleep(PAUSE).await,
                result => return result,
            }
        }
    }
}

/// Ends all streams when the member is about to end: their clients go on elsewhere at once, and their
/// connections can be closed.
async fn say_farewell(hub: Arc<Hub>, tasks: Tasks) {
    tasks.cancelled().await;
    hub.end(Error::Stopped);
}

async fn read_head(hub: Arc<Hub>, store: Arc<dyn Store>, mut watch: Watch) {
    let error = loop {
        match watch.next().await {
            Ok(batch) => {
                hub.advance(&batch);
                if hub.rest() {
                    drop(watch);
                    match rest(&hub, &*store).await {
                        Ok(anew) => {
                            hub.resume(anew.start());
                            watch = anew;
                        }
                        Err(error) => break error,
                    }
                }
            }
            // Events were lost to this reader, and perhaps to nobody else: each watcher finds out
            // in the past.
            Err(StoreError::Rejected(Refusal::Compacted { .. })) => {
                match hub.watch(&*store, None).await {
                    Ok(anew) => {
                        hub.skip_to(anew.start());
                        watch = anew;
                    }
                    Err(error) => break error,
                }
            }
            Err(error) => break error,
        }
    };
    give_up(&hub, error).await;
}

/// Tells all watchers that the store is gone, and stays until the process ends, which it is about to.
async fn give_up(hub: &Hub, error: StoreError) {
    hub.end(error.into());
    pending::<()>().await;
}

/// Waits until a client wants to watch, and looks meanwhile how far the others have come: answers
/// name the newest revision. Returns a watch from then on.
async fn rest(hub: &Hub, store: &dyn Store) -> Result<Watch, StoreError> {
    while timeout(LOOK_EVERY, hub.head_wanted.notified()).await.is_err() {
        match store.stats(hub.keyspace).await {
            Ok(stats) => hub.saw(stats.revision),
            // The next look will do.
            Err(StoreError::Busy) => {}
            Err(error) => return Err(error),
        }
    }
    hub.watch(store, None).await
}

async fn read_past(hub: Arc<Hub>, store: Arc<dyn Store>) {
    loop {
        hub.past_wanted.notified().await;
        while let Some(mut pass) = hub.begin_pass() {
            let ended = async {
                let mut watch = hub.watch(&*store, Some(pass.from)).await?;
                while !hub.advance_pass(&mut pass, &watch.next().await?) {}
                Ok(())
            };
            match ended.await {
                Ok(()) => {}
                Err(StoreError::Rejected(Refusal::Compacted { compacted, .. })) => {
                    hub.compacted(compacted);
                }
                Err(error) => give_up(&hub, error).await,
            }
        }
    }
}

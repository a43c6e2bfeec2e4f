//! The state of authorization in memory, kept up to date by a watch.

use std::sync::Arc;
use std::time::Duration;

use synod_controller::{RangeUpdate, RangeWatcher};
use synod_store::{
    Consistency, Error as StoreError, KeyRange, KeyspaceId, RangeRequest, Revision, Store,
};
use synod_task::{TaskKind, Tasks};
use tokio::sync::watch;

use crate::error::AccessError;
use crate::state::State;

const FOLLOW: TaskKind = TaskKind::long_running("access-cache");

/// How long news of the store may take to get here.
const NEWS_MAX: Duration = Duration::from_secs(5);

pub(crate) struct StateCache {
    pub(crate) store: Arc<dyn Store>,
    pub(crate) keyspace: KeyspaceId,
    state: watch::Sender<Arc<State>>,
}

impl StateCache {
    pub(crate) async fn start(
        store: Arc<dyn Store>,
        keyspace: KeyspaceId,
        tasks: &Tasks,
    ) -> Result<Arc<Self>, StoreError> {
        let mut follow = RangeWatcher::new(store.clone(), keyspace, [KeyRange::all()]);
        let cache = Arc::new(Self { store, keyspace, state: watch::Sender::default() });
        cache.take(follow.try_next().await?);
        tasks.spawn(FOLLOW, Arc::clone(&cache).follow(follow));
        Ok(cache)
    }

    /// The state as far as it is known here.
    pub(crate) fn state(&self) -> Arc<State> {
        Arc::clone(&self.state.borrow())
    }

    /// The revision at which rights were last taken from someone, as far as it is known here.
    pub(crate) fn rights(&self) -> Revision {
        self.state.borrow().rights
    }

    /// Is told of every change.
    pub(crate) fn subscribe(&self) -> watch::Receiver<Arc<State>> {
        self.state.subscribe()
    }

    /// The state with every change that was acknowledged before, on whichever member.
    pub(crate) async fn newest(&self) -> Result<Arc<State>, AccessError> {
        let mut request = RangeRequest::new(self.keyspace, KeyRange::key("\0"));
        request.count_only = true;
        let newest = self
            .store
            .range(request, Consistency::Linearizable)
            .await
            .map_err(AccessError::Read)?;
        self.reach(newest.revision).await
    }

    /// The state once it has come to `revision`.
    pub(crate) async fn reach(&self, revision: Revision) -> Result<Arc<State>, AccessError> {
        let mut states = self.subscribe();
        let reached = states.wait_for(|state| state.revision >= revision);
        match tokio::time::timeout(NEWS_MAX, reached).await {
            Ok(Ok(state)) => Ok(Arc::clone(&state)),
            Ok(Err(_)) | Err(_) => Err(AccessError::Timeout),
        }
    }

    async fn follow(self: Arc<Self>, mut follow: RangeWatcher) {
        loop {
            self.take(follow.next().await);
        }
    }

    fn take(&self, news: RangeUpdate) {
        let state = match news {
            RangeUpdate::Snapshot(all) => State::new(all.kvs, all.revision),
            RangeUpdate::Delta(batch) => self.state().after(&batch.events, batch.revision),
        };
        self.state.send_replace(Arc::new(state));
    }
}

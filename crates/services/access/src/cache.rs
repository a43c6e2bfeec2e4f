//! An in-memory cache of users and roles, updated by a watch.

use std::sync::Arc;
use std::time::Duration;

use synod_controller::{RangeUpdate, RangeWatcher};
use synod_store::{
    Consistency, Error as StoreError, KeyRange, KeyspaceId, RangeRequest, Revision, Store,
};
use synod_task::{TaskKind, Tasks};
use tokio::sync::watch;

use crate::error::AccessError;
use crate::state::AuthState;

const CACHE_UPDATER: TaskKind = TaskKind::long_running("access-cache");

/// The time to wait for the cache to reach a revision.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(5);

pub(crate) struct StateCache {
    pub(crate) store: Arc<dyn Store>,
    pub(crate) keyspace: KeyspaceId,
    state: watch::Sender<Arc<AuthState>>,
}

impl StateCache {
    pub(crate) async fn start(
        store: Arc<dyn Store>,
        keyspace: KeyspaceId,
        tasks: &Tasks,
    ) -> Result<Arc<Self>, StoreError> {
        let mut watcher = RangeWatcher::new(store.clone(), keyspace, [KeyRange::all()]);
        let cache = Arc::new(Self { store, keyspace, state: watch::Sender::default() });
        cache.apply(watcher.try_next().await?);
        tasks.spawn(CACHE_UPDATER, Arc::clone(&cache).apply_updates(watcher));
        Ok(cache)
    }

    /// Returns the cached state, which may be stale.
    pub(crate) fn state(&self) -> Arc<AuthState> {
        Arc::clone(&self.state.borrow())
    }

    /// Returns the cached revision of the last revocation of rights.
    pub(crate) fn last_revocation(&self) -> Revision {
        self.state.borrow().last_revocation
    }

    pub(crate) fn subscribe(&self) -> watch::Receiver<Arc<AuthState>> {
        self.state.subscribe()
    }

    /// Returns a state that includes every change acknowledged so far, on any member.
    pub(crate) async fn newest(&self) -> Result<Arc<AuthState>, AccessError> {
        let mut request = RangeRequest::new(self.keyspace, KeyRange::key("\0"));
        request.count_only = true;
        let newest = self
            .store
            .range(request, Consistency::Linearizable)
            .await
            .map_err(AccessError::Read)?;
        self.wait_for_revision(newest.revision).await
    }

    /// Waits until the cache reaches `revision`, and returns its state.
    pub(crate) async fn wait_for_revision(
        &self,
        revision: Revision,
    ) -> Result<Arc<AuthState>, AccessError> {
        let mut states = self.subscribe();
        let reached = states.wait_for(|state| state.revision >= revision);
        match tokio::time::timeout(CATCH_UP_TIMEOUT, reached).await {
            Ok(Ok(state)) => Ok(Arc::clone(&state)),
            Ok(Err(_)) | Err(_) => Err(AccessError::Timeout),
        }
    }

    async fn apply_updates(self: Arc<Self>, mut watcher: RangeWatcher) {
        loop {
            self.apply(watcher.next().await);
        }
    }

    fn apply(&self, update: RangeUpdate) {
        let state = match update {
            RangeUpdate::Snapshot(all) => AuthState::new(all.kvs, all.revision),
            RangeUpdate::Delta(batch) => self.state().with_events(&batch.events, batch.revision),
        };
        self.state.send_replace(Arc::new(state));
    }
}

//! The state of authorization in memory, kept up to date by a watch.

use std::sync::Arc;
use std::time::Duration;

use synod_controller::{Follow, News};
use synod_store::{
    Consistency, Error as StoreError, KeyRange, KeyspaceId, RangeRequest, Revision, Store,
};
use synod_task::{TaskKind, Tasks};
use tokio::sync::watch;

use super::state::State;
use crate::Error;

const FOLLOW: TaskKind = TaskKind::lasting("etcd-auth");

/// How long news of the store may take to get here.
const NEWS_MAX: Duration = Duration::from_secs(5);

pub(super) struct Keeper {
    pub(super) store: Arc<dyn Store>,
    pub(super) keyspace: KeyspaceId,
    state: watch::Sender<Arc<State>>,
}

impl Keeper {
    pub(super) async fn start(
        store: Arc<dyn Store>,
        keyspace: KeyspaceId,
        tasks: &Tasks,
    ) -> Result<Arc<Self>, StoreError> {
        let mut follow = Follow::new(store.clone(), keyspace, [KeyRange::all()]);
        let keeper = Arc::new(Self { store, keyspace, state: watch::Sender::default() });
        keeper.take(follow.try_next().await?);
        tasks.spawn(FOLLOW, Arc::clone(&keeper).follow(follow));
        Ok(keeper)
    }

    /// The state as far as it is known here.
    pub(super) fn state(&self) -> Arc<State> {
        Arc::clone(&self.state.borrow())
    }

    /// The revision at which rights were last taken from someone, as far as it is known here.
    pub(super) fn rights(&self) -> Revision {
        self.state.borrow().rights
    }

    /// Is told of every change.
    pub(super) fn subscribe(&self) -> watch::Receiver<Arc<State>> {
        self.state.subscribe()
    }

    /// The state with every change that was acknowledged before, on whichever member.
    pub(super) async fn newest(&self) -> Result<Arc<State>, Error> {
        let mut request = RangeRequest::new(self.keyspace, KeyRange::key("\0"));
        request.count_only = true;
        let newest = self.store.range(request, Consistency::Linearizable).await?;
        self.reach(newest.revision).await
    }

    /// The state once it has come to `revision`.
    pub(super) async fn reach(&self, revision: Revision) -> Result<Arc<State>, Error> {
        let mut states = self.subscribe();
        let reached = states.wait_for(|state| state.revision >= revision);
        match tokio::time::timeout(NEWS_MAX, reached).await {
            Ok(Ok(state)) => Ok(Arc::clone(&state)),
            Ok(Err(_)) | Err(_) => Err(Error::Timeout),
        }
    }

    async fn follow(self: Arc<Self>, mut follow: Follow) {
        loop {
            self.take(follow.next().await);
        }
    }

    fn take(&self, news: News) {
        let state = match news {
            News::All(all) => State::new(all.kvs, all.revision),
            News::Since(batch) => self.state().after(&batch.events, batch.revision),
        };
        self.state.send_replace(Arc::new(state));
    }
}

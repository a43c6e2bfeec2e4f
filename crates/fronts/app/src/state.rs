//! The state that all handlers share.

use std::sync::{Arc, OnceLock};

use synod_config::ConfigStore;
use synod_events::{AppKeyspaces, Projections, Subscriptions};
use synod_jobs::Jobs;
use synod_peers::NodeGrants;
use synod_rest::{Problem, ProblemKind};
use synod_sagas::Sagas;
use synod_store::Store;
use synod_task::Tasks;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use crate::config_feed::ConfigFeeds;
use crate::prefetch::Prefetcher;
use crate::relay::AppRelay;

/// The limit on concurrent blocking queries and streams. Each holds a watch or a thread and a few
/// file descriptors, and operators need only a handful.
pub const WAITS_MAX: usize = 128;

/// The app API. Clones share their state.
#[derive(Clone)]
pub struct AppApi {
    state: Arc<AppApiState>,
}

struct AppApiState {
    store: Arc<dyn Store>,
    jobs: Jobs,
    subscriptions: Subscriptions,
    sagas: Sagas,
    tasks: Tasks,
    wait_permits: Arc<Semaphore>,
    prefetcher: Prefetcher,
    config_feeds: Arc<ConfigFeeds>,
    cluster: OnceLock<(AppRelay, NodeGrants)>,
}

impl AppApi {
    /// Creates the API. Cancelling `tasks` ends its streams and blocking queries.
    #[must_use]
    pub fn new(
        store: Arc<dyn Store>,
        jobs: Jobs,
        subscriptions: Subscriptions,
        sagas: Sagas,
        configs: ConfigStore,
        tasks: Tasks,
    ) -> Self {
        let config_feeds = ConfigFeeds::new(store.clone(), jobs.clone(), configs, tasks.clone());
        let (wait_permits, prefetcher) =
            (Arc::new(Semaphore::new(WAITS_MAX)), Prefetcher::default());
        Self {
            state: Arc::new(AppApiState {
                store,
                jobs,
                subscriptions,
                sagas,
                tasks,
                wait_permits,
                prefetcher,
                config_feeds: Arc::new(config_feeds),
                cluster: OnceLock::new(),
            }),
        }
    }

    /// Makes this the API of a cluster's server. Affects only routers that are built afterwards.
    pub fn join_cluster(&self, relay: AppRelay, grants: NodeGrants) {
        self.state.cluster.get_or_init(|| (relay, grants));
    }

    pub(crate) fn cluster(&self) -> Option<&(AppRelay, NodeGrants)> {
        self.state.cluster.get()
    }

    /// Returns the number of open streams and blocking queries.
    #[must_use]
    pub fn open_waits(&self) -> usize {
        WAITS_MAX - self.state.wait_permits.available_permits()
    }

    /// Acquires the permit that a stream or blocking query must hold while it is open.
    pub fn wait_permit(&self) -> Result<OwnedSemaphorePermit, Problem> {
        Arc::clone(&self.state.wait_permits).try_acquire_owned().map_err(|_| {
            let detail = format!("{WAITS_MAX} streams and blocking queries are open; close some");
            Problem::new(ProblemKind::Busy, detail)
        })
    }

    #[must_use]
    pub fn projections(&self) -> Projections {
        Projections::new(self.jobs().clone(), self.subscriptions().clone())
    }

    pub(crate) fn store(&self) -> &dyn Store {
        &*self.state.store
    }

    pub(crate) fn config_feeds(&self) -> &Arc<ConfigFeeds> {
        &self.state.config_feeds
    }

    pub(crate) fn keyspaces(&self) -> &AppKeyspaces {
        self.subscriptions().keyspaces()
    }

    pub(crate) fn jobs(&self) -> &Jobs {
        &self.state.jobs
    }

    pub(crate) fn subscriptions(&self) -> &Subscriptions {
        &self.state.subscriptions
    }

    pub(crate) fn sagas(&self) -> &Sagas {
        &self.state.sagas
    }

    pub(crate) fn tasks(&self) -> &Tasks {
        &self.state.tasks
    }

    pub(crate) fn prefetcher(&self) -> &Prefetcher {
        &self.state.prefetcher
    }
}

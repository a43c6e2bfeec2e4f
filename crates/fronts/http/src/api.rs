//! The API as a value: what it speaks to.

use std::sync::Arc;

use axum::Router;
use synod_agent::{EnvironmentStore, SuppliedEnvironment, UsageReader};
use synod_api::{DaemonInfo, RejectedObject};
use synod_app::{AppApi, WAITS_MAX};
use synod_events::{AppKeyspaces, Subscriptions};
use synod_jobs::Jobs;
use synod_logs::LogReader;
use synod_proxy::TrafficTotals;
use synod_registry::{AddressStore, Registry};
use synod_rest::{Problem, ProblemKind};
use synod_sagas::Sagas;
use synod_serve::ConnectionMetrics;
use synod_store::{Cluster, KeyspaceId, Store};
use synod_task::Tasks;
use synod_telemetry::Telemetry;
use tokio::sync::{Notify, RwLock};

use crate::cluster::ClusterApi;

/// Connections that a front of the API needs room for: twice as many as may wait, so that a plain
/// request always finds a place.
pub const CONNECTIONS_MAX: usize = 2 * WAITS_MAX;

#[derive(Clone)]
pub struct AdminDependencies {
    /// The store, for what apps keep there themselves.
    pub store: Arc<dyn Store>,
    /// The apps.
    pub jobs: Jobs,
    /// Who is told of events.
    pub subscriptions: Subscriptions,
    /// What several services do together.
    pub sagas: Sagas,
    /// Who offers what.
    pub registry: Registry,
    /// What instances printed.
    pub logs: LogReader,
    /// Spans, logs, metrics and events of this node.
    pub telemetry: Telemetry,
    /// What callers leave for the instances of their apps.
    pub environments: EnvironmentStore,
    /// Where services and routes are reached.
    pub addresses: AddressStore,
    /// The members behind the store.
    pub cluster: ClusterApi,
    /// What the daemon says of itself.
    pub daemon_info: DaemonInfo,
    /// What the gateway does not apply now.
    pub rejected: Arc<dyn Fn() -> Vec<RejectedObject> + Send + Sync>,
    /// What services were asked since the daemon began.
    pub request_stats: Arc<dyn Fn() -> TrafficTotals + Send + Sync>,
    /// What instances take of the machine.
    pub usages: UsageReader,
    /// The connections of all fronts.
    pub connections: ConnectionMetrics,
    /// Whether the daemon runs for its apps only, and may be asked to end with the last one.
    pub exits_when_idle: bool,
    /// What those who may use this API find beside it, in words of others.
    pub extra_routes: Router,
}

/// The admin API. Clones are the same one.
#[derive(Clone)]
pub struct AdminApi {
    shared: Arc<AdminState>,
}

struct AdminState {
    deps: AdminDependencies,
    tasks: Tasks,
    app: AppApi,
    shutdown: Notify,
    /// Whether the daemon ends for want of apps. Whoever applies one holds this meanwhile.
    is_exiting: RwLock<bool>,
}

impl AdminApi {
    /// An API over `parts`. Listeners and connections become tasks of `tasks`; cancelling it stops
    /// accepting, ends streams and blocking queries, and lets other requests finish.
    #[must_use]
    pub fn new(deps: AdminDependencies, tasks: Tasks) -> Self {
        let app = AppApi::new(
            deps.store.clone(),
            deps.jobs.clone(),
            deps.subscriptions.clone(),
            deps.sagas.clone(),
            tasks.clone(),
        );
        let (shutdown, is_exiting) = Default::default();
        Self { shared: Arc::new(AdminState { deps, tasks, app, shutdown, is_exiting }) }
    }

    /// Completes once a client has asked for the daemon's end. Cancel safe.
    pub async fn shutdown_requested(&self) {
        self.shared.shutdown.notified().await;
    }

    /// Returns the app API, whose routes this API also serves.
    #[must_use]
    pub fn app_api(&self) -> &AppApi {
        &self.shared.app
    }

    pub(crate) fn deps(&self) -> &AdminDependencies {
        &self.shared.deps
    }

    pub(crate) fn request_shutdown(&self) {
        self.shared.shutdown.notify_one();
    }

    pub(crate) fn is_exiting(&self) -> &RwLock<bool> {
        &self.shared.is_exiting
    }

    pub(crate) fn addresses(&self) -> &AddressStore {
        &self.shared.deps.addresses
    }

    pub(crate) fn rejected(&self) -> Vec<RejectedObject> {
        (self.shared.deps.rejected)()
    }

    pub(crate) fn request_stats(&self) -> TrafficTotals {
        (self.shared.deps.request_stats)()
    }

    pub(crate) fn usages(&self) -> &UsageReader {
        &self.shared.deps.usages
    }

    pub(crate) fn connections(&self) -> &ConnectionMetrics {
        &self.shared.deps.connections
    }

    pub(crate) fn cluster(&self) -> &dyn Cluster {
        self.shared.deps.cluster.cluster()
    }

    pub(crate) fn exits_when_idle(&self) -> bool {
        self.shared.deps.exits_when_idle
    }

    pub(crate) fn store(&self) -> &dyn Store {
        &*self.shared.deps.store
    }

    pub(crate) fn keyspaces(&self) -> &AppKeyspaces {
        self.subscriptions().keyspaces()
    }

    /// Returns an app's keyspace without creating one.
    pub(crate) async fn existing_keyspace(&self, app: &str) -> Result<Option<KeyspaceId>, Problem> {
        if !self.keyspaces().exists(app).await? {
            return Ok(None);
        }
        Ok(Some(self.keyspaces().get_or_create(app).await?))
    }

    pub(crate) fn jobs(&self) -> &Jobs {
        &self.shared.deps.jobs
    }

    pub(crate) fn subscriptions(&self) -> &Subscriptions {
        &self.shared.deps.subscriptions
    }

    pub(crate) fn sagas(&self) -> &Sagas {
        &self.shared.deps.sagas
    }

    pub(crate) fn environments(&self) -> &EnvironmentStore {
        &self.shared.deps.environments
    }

    /// The apps, for one whose surroundings came along.
    pub(crate) fn jobs_for(&self, caller: Option<SuppliedEnvironment>) -> Result<Jobs, Problem> {
        let Some(environment) = caller else {
            return Ok(self.jobs().on_node(&self.daemon_info().node));
        };
        let call = self.environments().caller(&self.daemon_info().node, environment);
        let call = call.map_err(|error| Problem::new(ProblemKind::Internal, error.to_string()))?;
        Ok(self.jobs().with_caller(Arc::new(call)))
    }

    pub(crate) fn registry(&self) -> &Registry {
        &self.shared.deps.registry
    }

    pub(crate) fn logs(&self) -> &LogReader {
        &self.shared.deps.logs
    }

    pub(crate) fn telemetry(&self) -> &Telemetry {
        &self.shared.deps.telemetry
    }

    pub(crate) fn daemon_info(&self) -> &DaemonInfo {
        &self.shared.deps.daemon_info
    }

    pub(crate) fn tasks(&self) -> &Tasks {
        &self.shared.tasks
    }
}

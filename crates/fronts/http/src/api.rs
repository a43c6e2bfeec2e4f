//! Shared state of the admin API's handlers.

use std::sync::{Arc, OnceLock};

use axum::Router;
use synod_agent::{EnvironmentStore, SuppliedEnvironment, UsageReader};
use synod_api::{DaemonInfo, MissingNodes, RejectedObject};
use synod_app::{AppApi, WAITS_MAX};
use synod_certificates::Certificates;
use synod_deploy::Deployer;
use synod_events::{AppKeyspaces, Subscriptions};
use synod_jobs::Jobs;
use synod_logs::LogReader;
use synod_mesh::MeshEdge;
use synod_proxy::TrafficTotals;
use synod_registry::{AddressStore, Registry};
use synod_rest::{Problem, ProblemKind};
use synod_sagas::Sagas;
use synod_serve::{ConnectionMetrics, MetricsPage};
use synod_store::{BoxFuture, Cluster, KeyspaceId, Store};
use synod_task::Tasks;
use synod_telemetry::Telemetry;
use synod_view::ClusterView;
use tokio::sync::{Mutex, Notify, RwLock};

use crate::cluster::ClusterApi;
use crate::service_metrics::ServiceMetrics;

/// The API's connection limit. It is twice the limit on blocking requests, so that those cannot
/// starve ordinary ones.
pub const CONNECTIONS_MAX: usize = 2 * WAITS_MAX;

#[derive(Clone)]
pub struct AdminDependencies {
    /// The store, for access to the apps' own data.
    pub store: Arc<dyn Store>,
    pub jobs: Jobs,
    pub deployer: Deployer,
    pub certificates: Certificates,
    pub subscriptions: Subscriptions,
    pub sagas: Sagas,
    pub registry: Registry,
    /// Set if the daemon serves Consul's API.
    pub catalog: Option<synod_catalog::Catalog>,
    /// Reads the instances' output.
    pub logs: LogReader,
    /// Set on a cluster's server.
    pub cluster_view: Option<ClusterView>,
    /// Set on a server on Kubernetes.
    pub kube: Option<synod_kube::KubeClient>,
    pub kube_metrics: Option<std::sync::Arc<synod_workloads::LoopMetrics>>,
    /// Spans, logs, metrics and events of this node.
    pub telemetry: Telemetry,
    /// Stores the caller environments that instances inherit.
    pub environments: EnvironmentStore,
    /// The addresses of services and routes.
    pub addresses: AddressStore,
    pub cluster: ClusterApi,
    pub daemon_info: DaemonInfo,
    /// `None` if there is no gateway process.
    pub gateway: Option<Arc<dyn GatewayControl>>,
    /// Returns the configuration objects that the gateway currently rejects.
    pub rejected_objects: Arc<dyn Fn() -> Vec<RejectedObject> + Send + Sync>,
    /// Returns per-service request statistics since the daemon started.
    pub request_stats: Arc<dyn Fn() -> TrafficTotals + Send + Sync>,
    /// Reads the instances' resource usage.
    pub usage_reader: UsageReader,
    /// Connection metrics of all fronts.
    pub connections: ConnectionMetrics,
    /// Adds the metrics of other fronts to `/metrics`.
    pub extra_metrics: Arc<dyn Fn(&mut MetricsPage) + Send + Sync>,
    /// Whether the daemon honours requests to exit after its last app is removed.
    pub exits_when_idle: bool,
    /// Routes of other fronts, served under the same access policy.
    pub extra_routes: Router,
}

/// The daemon's link to its gateway process.
pub trait GatewayControl: Send + Sync {
    /// Waits until the gateway uses the stored credentials, and the routes that need them. Returns
    /// `false` if it does not confirm that in time.
    fn sync(&self) -> BoxFuture<'_, bool>;

    /// Returns why the process is not confined, if it should be.
    fn confinement_error(&self) -> Option<String>;
}

/// The admin API. Clones share state.
#[derive(Clone)]
pub struct AdminApi {
    state: Arc<AdminState>,
}

struct AdminState {
    deps: AdminDependencies,
    tasks: Tasks,
    app: AppApi,
    shutdown: Notify,
    /// Whether the daemon is exiting because it has no apps. An apply holds the read lock while it
    /// runs.
    is_exiting: RwLock<bool>,
    service_metrics: Mutex<ServiceMetrics>,
    mesh_edges: OnceLock<MeshEdgesFn>,
}

type MeshEdgesFn = Box<dyn Fn() -> Vec<MeshEdge> + Send + Sync>;

impl AdminApi {
    /// Creates the API. Listeners and connections run in `tasks`. Cancelling `tasks` stops
    /// accepting, closes streams and blocking queries, and lets other requests finish.
    #[must_use]
    pub fn new(deps: AdminDependencies, tasks: Tasks) -> Self {
        let app = AppApi::new(
            deps.store.clone(),
            deps.jobs.clone(),
            deps.subscriptions.clone(),
            deps.sagas.clone(),
            deps.deployer.configs().clone(),
            tasks.clone(),
        );
        let (shutdown, is_exiting, service_metrics, mesh_edges) = Default::default();
        let state =
            AdminState { deps, tasks, app, shutdown, is_exiting, service_metrics, mesh_edges };
        Self { state: Arc::new(state) }
    }

    /// Sets the source of this machine's mesh calls, once. A cluster's server does not use it.
    pub fn observe_mesh(&self, edges: impl Fn() -> Vec<MeshEdge> + Send + Sync + 'static) {
        self.state.mesh_edges.get_or_init(|| Box::new(edges));
    }

    pub(crate) fn local_mesh_edges(&self) -> Option<Vec<MeshEdge>> {
        self.state.mesh_edges.get().map(|edges| edges())
    }

    /// Waits until a client requests shutdown. Cancel safe.
    pub async fn shutdown_requested(&self) {
        self.state.shutdown.notified().await;
    }

    /// Returns the app API, whose routes this API also serves.
    #[must_use]
    pub fn app_api(&self) -> &AppApi {
        &self.state.app
    }

    pub(crate) fn deps(&self) -> &AdminDependencies {
        &self.state.deps
    }

    pub(crate) fn request_shutdown(&self) {
        self.state.shutdown.notify_one();
    }

    pub(crate) fn is_exiting(&self) -> &RwLock<bool> {
        &self.state.is_exiting
    }

    pub(crate) fn addresses(&self) -> &AddressStore {
        &self.state.deps.addresses
    }

    pub(crate) fn rejected_objects(&self) -> Vec<RejectedObject> {
        (self.state.deps.rejected_objects)()
    }

    pub(crate) fn request_stats(&self) -> TrafficTotals {
        (self.state.deps.request_stats)()
    }

    pub(crate) fn service_metrics(&self) -> &Mutex<ServiceMetrics> {
        &self.state.service_metrics
    }

    pub(crate) fn usage_reader(&self) -> &UsageReader {
        &self.state.deps.usage_reader
    }

    pub(crate) fn connections(&self) -> &ConnectionMetrics {
        &self.state.deps.connections
    }

    pub(crate) fn cluster(&self) -> &dyn Cluster {
        self.state.deps.cluster.cluster()
    }

    pub(crate) fn exits_when_idle(&self) -> bool {
        self.state.deps.exits_when_idle
    }

    pub(crate) fn store(&self) -> &dyn Store {
        &*self.state.deps.store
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
        &self.state.deps.jobs
    }

    /// Waits for [`GatewayControl::sync`]. The error is a message for the user.
    pub(crate) async fn sync_gateway(&self) -> Result<(), &'static str> {
        match &self.deps().gateway {
            Some(gateway) if !gateway.sync().await => Err(
                "the change is stored, but the gateway has not confirmed it and may still use the \
                 old credentials; see daemon.log in the data directory",
            ),
            _ => Ok(()),
        }
    }

    pub(crate) fn deployer(&self) -> &Deployer {
        &self.state.deps.deployer
    }

    pub(crate) fn subscriptions(&self) -> &Subscriptions {
        &self.state.deps.subscriptions
    }

    pub(crate) fn sagas(&self) -> &Sagas {
        &self.state.deps.sagas
    }

    pub(crate) fn environments(&self) -> &EnvironmentStore {
        &self.state.deps.environments
    }

    /// Returns a `Jobs` handle that uses the caller's environment, if the request included one.
    pub(crate) fn jobs_for(
        &self,
        caller_env: Option<SuppliedEnvironment>,
    ) -> Result<Jobs, Problem> {
        let Some(environment) = caller_env else {
            return Ok(self.jobs().on_node(&self.daemon_info().node));
        };
        let caller = self.environments().caller(&self.daemon_info().node, environment);
        let caller =
            caller.map_err(|error| Problem::new(ProblemKind::Internal, error.to_string()))?;
        Ok(self.jobs().with_caller(Arc::new(caller)))
    }

    pub(crate) fn registry(&self) -> &Registry {
        &self.state.deps.registry
    }

    pub(crate) fn logs(&self) -> &LogReader {
        &self.state.deps.logs
    }

    pub(crate) async fn missing_nodes(&self) -> MissingNodes {
        match &self.state.deps.cluster_view {
            Some(view) => view.missing_nodes().await,
            None => MissingNodes::new(),
        }
    }

    pub(crate) fn telemetry(&self) -> &Telemetry {
        &self.state.deps.telemetry
    }

    pub(crate) fn daemon_info(&self) -> &DaemonInfo {
        &self.state.deps.daemon_info
    }

    pub(crate) fn tasks(&self) -> &Tasks {
        &self.state.tasks
    }
}

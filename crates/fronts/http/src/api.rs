//! The API as a value: what it speaks to, and its routes.

use std::sync::Arc;

use axum::Router;
use axum::extract::DefaultBodyLimit;
use axum::middleware::from_fn_with_state;
use http::{Method, Uri};
use synod_agent::{CallerEnvironment, KeptSurroundings, UsageReader};
use synod_api::{DaemonInfo, RejectedObject};
use synod_events::{Keyspaces, Projections, Subscriptions};
use synod_jobs::Jobs;
use synod_logs::LogReader;
use synod_proxy::ServedSoFar;
use synod_registry::{Addresses, Registry};
use synod_sagas::Sagas;
use synod_serve::Metrics;
use synod_store::{Cluster, KeyspaceId, Store};
use synod_task::Tasks;
use synod_telemetry::Telemetry;
use tokio::sync::{Notify, OwnedSemaphorePermit, RwLock, Semaphore};

use crate::cluster::ClusterApi;
use crate::extract::BODY_BYTES_MAX;
use crate::guard::{self, Terms};

use crate::problem::{Kind, Problem};
use crate::routes::routes;
use crate::{
    apps, events, health, logs, metrics, pending, projections, quota, services, targets, traces,
    usage,
};

/// Blocking queries and streams that may be open at once. Each holds a watch or a thread and a few
/// descriptors; people and their tools open a handful.
const WAITS_MAX: usize = 128;

/// Connections that a front of the API needs room for: twice as many as may wait, so that a plain
/// request always finds a place.
pub const CONNECTIONS_MAX: usize = 2 * WAITS_MAX;

#[derive(Clone)]
pub struct Parts {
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
    pub surroundings: KeptSurroundings,
    /// Where services and routes are reached.
    pub addresses: Addresses,
    /// The members behind the store.
    pub cluster: ClusterApi,
    /// What the daemon says of itself.
    pub health: DaemonInfo,
    /// What the gateway does not apply now.
    pub rejected: Arc<dyn Fn() -> Vec<RejectedObject> + Send + Sync>,
    /// What services were asked since the daemon began.
    pub served: Arc<dyn Fn() -> ServedSoFar + Send + Sync>,
    /// What instances take of the machine.
    pub usages: UsageReader,
    /// The connections of all fronts.
    pub connections: Metrics,
    /// Whether the daemon runs for its apps only, and may be asked to end with the last one.
    pub ends_when_idle: bool,
    /// What those who may use this API find beside it, in words of others.
    pub beside: Router,
}

/// The admin API. Clones are the same one.
#[derive(Clone)]
pub struct Api {
    shared: Arc<Shared>,
}

struct Shared {
    parts: Parts,
    tasks: Tasks,
    waits: Arc<Semaphore>,
    ahead: events::Ahead,
    shutdown: Notify,
    /// Whether the daemon ends for want of apps. Whoever applies one holds this meanwhile.
    is_deserted: RwLock<bool>,
}

impl Api {
    /// An API over `parts`. Listeners and connections become tasks of `tasks`; cancelling it stops
    /// accepting, ends streams and blocking queries, and lets other requests finish.
    #[must_use]
    pub fn new(parts: Parts, tasks: Tasks) -> Self {
        let waits = Arc::new(Semaphore::new(WAITS_MAX));
        let (ahead, shutdown, is_deserted) = Default::default();
        Self { shared: Arc::new(Shared { parts, tasks, waits, ahead, shutdown, is_deserted }) }
    }

    /// Completes once a client has asked for the daemon's end. Cancel safe.
    pub async fn shutdown_requested(&self) {
        self.shared.shutdown.notified().await;
    }

    /// How many streams and blocking queries are open.
    #[must_use]
    pub fn waits(&self) -> usize {
        WAITS_MAX - self.shared.waits.available_permits()
    }

    pub(crate) fn request_shutdown(&self) {
        self.shared.shutdown.notify_one();
    }

    pub(crate) fn is_deserted(&self) -> &RwLock<bool> {
        &self.shared.is_deserted
    }

    pub(crate) fn ahead(&self) -> &events::Ahead {
        &self.shared.ahead
    }

    pub(crate) fn addresses(&self) -> &Addresses {
        &self.shared.parts.addresses
    }

    pub(crate) fn rejected(&self) -> Vec<RejectedObject> {
        (self.shared.parts.rejected)()
    }

    pub(crate) fn served(&self) -> ServedSoFar {
        (self.shared.parts.served)()
    }

    pub(crate) fn usages(&self) -> &UsageReader {
        &self.shared.parts.usages
    }

    pub(crate) fn connections(&self) -> &Metrics {
        &self.shared.parts.connections
    }

    pub(crate) fn cluster(&self) -> &dyn Cluster {
        self.shared.parts.cluster.cluster()
    }

    pub(crate) fn ends_when_idle(&self) -> bool {
        self.shared.parts.ends_when_idle
    }

    pub(crate) fn store(&self) -> &dyn Store {
        &*self.shared.parts.store
    }

    pub(crate) fn keyspaces(&self) -> &Keyspaces {
        self.subscriptions().keyspaces()
    }

    /// Returns an app's keyspace without creating one.
    pub(crate) async fn existing_keyspace(&self, app: &str) -> Result<Option<KeyspaceId>, Problem> {
        if !self.keyspaces().has(app).await? {
            return Ok(None);
        }
        Ok(Some(self.keyspaces().of(app).await?))
    }

    pub(crate) fn jobs(&self) -> &Jobs {
        &self.shared.parts.jobs
    }

    pub(crate) fn subscriptions(&self) -> &Subscriptions {
        &self.shared.parts.subscriptions
    }

    pub(crate) fn sagas(&self) -> &Sagas {
        &self.shared.parts.sagas
    }

    pub(crate) fn projections(&self) -> Projections {
        Projections::new(self.jobs().clone(), self.subscriptions().clone())
    }

    pub(crate) fn surroundings(&self) -> &KeptSurroundings {
        &self.shared.parts.surroundings
    }

    /// The apps, for one whose surroundings came along.
    pub(crate) fn jobs_for(&self, caller: Option<CallerEnvironment>) -> Result<Jobs, Problem> {
        let Some(environment) = caller else { return Ok(self.jobs().on_node(&self.health().node)) };
        let call = self.surroundings().call(&self.health().node, environment);
        let call = call.map_err(|error| Problem::new(Kind::Internal, error.to_string()))?;
        Ok(self.jobs().called_by(Arc::new(call)))
    }

    pub(crate) fn registry(&self) -> &Registry {
        &self.shared.parts.registry
    }

    pub(crate) fn logs(&self) -> &LogReader {
        &self.shared.parts.logs
    }

    pub(crate) fn telemetry(&self) -> &Telemetry {
        &self.shared.parts.telemetry
    }

    pub(crate) fn health(&self) -> &DaemonInfo {
        &self.shared.parts.health
    }

    pub(crate) fn tasks(&self) -> &Tasks {
        &self.shared.tasks
    }

    /// The right to wait or stream, for as long as the permit is held.
    pub(crate) fn begin_wait(&self) -> Result<OwnedSemaphorePermit, Problem> {
        Arc::clone(&self.shared.waits).try_acquire_owned().map_err(|_| {
            let detail = format!("{WAITS_MAX} streams and blocking queries are open; close some");
            Problem::new(Kind::Busy, detail)
        })
    }

    /// The routes, for requests that meet `terms`.
    pub(crate) fn router(&self, terms: Terms) -> Router {
        routes()
            .nest("/v1/apps/{app}", events::routes_of_app())
            .merge(self.shared.parts.cluster.routes())
            .merge(self.shared.parts.beside.clone().with_state(()))
            .fallback(no_such_endpoint)
            .method_not_allowed_fallback(no_such_method)
            .layer(DefaultBodyLimit::max(BODY_BYTES_MAX))
            .layer(from_fn_with_state(terms, guard::check))
            .with_state(self.clone())
    }
}

routes! {
    Api;
    "daemon" {
        /// Show the daemon's health
        show_health: get "/v1/health" => health::health;
        /// Show the daemon's version
        show_version: get "/v1/version" => health::version;
        /// Stop the daemon
        ///
        /// Instances keep running.
        shutdown: post "/v1/shutdown" => health::shutdown, status(202);
    }
    "apps" {
        /// Show what an apply would change
        plan_app: post "/v1/plan" => apps::plan;
        /// Deploy an app
        apply_app: post "/v1/apply" => apps::apply;
        /// List the apps
        list_apps: get "/v1/apps" => apps::list;
        /// Show an app's services, instances and routes
        show_app: get "/v1/apps/{app}" => apps::status;
        /// Take an app down
        delete_app: delete "/v1/apps/{app}" => apps::down, status(202);
        /// Stream an app's status on each change
        ///
        /// The stream ends when the app is gone.
        watch_app: get "/v1/apps/{app}/watch" => apps::watch, lines::<synod_jobs::AppStatus>();
        /// Show the stable address of each port, by service and port
        show_addresses: get "/v1/apps/{app}/addresses" => apps::addresses;
        /// Show the variables with which an app's services find each other
        show_environment: get "/v1/apps/{app}/environment" => apps::environment;
        /// Show an app as it was last applied
        show_manifest: get "/v1/apps/{app}/manifest" => apps::manifest;
        /// Describe an app's undelivered events and unfinished sagas
        ///
        /// The app may be down.
        show_pending_work: get "/v1/apps/{app}/pending" => pending::show;
        /// Show how much of its quota an app uses
        show_quota: get "/v1/apps/{app}/quota" => quota::show;
        /// Stream what an app's instances printed
        read_logs: get "/v1/apps/{app}/logs" => logs::read, lines::<synod_logs::LogLine>();
        /// Replace the instances of every service
        restart_app: post "/v1/apps/{app}/restart" => apps::restart_all,
            body::<synod_api::RestartBody>(), status(202);
        /// Replace the instances of a service
        restart_service: post "/v1/apps/{app}/services/{service}/restart" => apps::restart,
            body::<synod_api::RestartBody>(), status(202);
        /// Stop a service
        stop_service: post "/v1/apps/{app}/services/{service}/stop" => apps::stop, status(202);
    }
    "projections" {
        /// List an app's read models
        list_projections: get "/v1/apps/{app}/projections" => projections::list;
        /// Start to rebuild a read model
        rebuild_projection: post "/v1/apps/{app}/projections/{service}/rebuild"
            => projections::rebuild, status(202);
        /// Abort a rebuild
        abort_rebuild: post "/v1/apps/{app}/projections/{service}/abort" => projections::abort;
        /// Delete the directory from before the last rebuild
        prune_projection: post "/v1/apps/{app}/projections/{service}/prune" => projections::prune;
    }
    "services" {
        /// List the registered instances
        ///
        /// With `index` this is a blocking query.
        list_services: get "/v1/services" => services::list,
            json::<synod_api::Registrations>(200), returns_header("X-Synod-Index", "The same as `index`.");
        /// Show each service's requests and resource usage
        show_usage: get "/v1/usage" => usage::usage;
    }
    "telemetry" {
        /// List the instances that have metrics, for Prometheus' HTTP discovery
        list_prometheus_targets: get "/v1/prometheus/targets" => targets::list;
        /// Show all metrics in Prometheus' text format
        scrape_metrics: get "/metrics" => metrics::page, text("text/plain");
        /// Search traces
        list_traces: get "/v1/traces" => traces::list;
        /// Show a trace with its spans and logs
        show_trace: get "/v1/traces/{trace}" => traces::show;
        /// Search the log records of SDKs
        list_log_records: get "/v1/logs" => traces::logs;
        /// Search the metrics of SDKs and of Synod
        list_metrics: get "/v1/metrics" => traces::metrics;
        /// List what happened on this node
        show_timeline: get "/v1/timeline" => traces::timeline;
    }
}

pub(crate) async fn no_such_endpoint(uri: Uri) -> Problem {
    Problem::new(Kind::EndpointNotFound, format!("there is nothing at {}", uri.path()))
}

pub(crate) async fn no_such_method(method: Method, uri: Uri) -> Problem {
    Problem::new(Kind::MethodNotAllowed, format!("{} takes no {method}", uri.path()))
}

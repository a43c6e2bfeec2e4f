//! The console's shared state and dependencies.

use std::io;
use std::ops::Deref;
use std::path::PathBuf;
use std::sync::{Arc, OnceLock};

use synod_agent::{EnvironmentStore, UsageReader};
use synod_deploy::Deployer;
use synod_diagnosis::Cause;
use synod_events::Subscriptions;
use synod_jobs::Jobs;
use synod_logs::LogReader;
use synod_proxy::DataPlaneView;
use synod_registry::AddressStore;
use synod_sagas::Sagas;
use synod_store::{BoxFuture, Cluster, KeyspaceId, Store};
use synod_task::{TaskKind, Tasks};
use synod_telemetry::{QueryError, Telemetry, TraceId};
use synod_view::ClusterView;

use crate::diagnosis_cache::DiagnosisCache;
use crate::error::PageError;
use crate::grants::GrantStore;
use crate::versions::VersionHistory;

/// Runs the diagnosis of `synod why`, for all apps or for one trace.
pub type DiagnoseFn =
    Arc<dyn Fn(Option<TraceId>) -> BoxFuture<'static, Result<Vec<Cause>, String>> + Send + Sync>;

/// Fetches the status of the reachable store members.
pub type MemberReportsFn = Arc<dyn Fn() -> BoxFuture<'static, Vec<MemberReport>> + Send + Sync>;

pub struct ConsoleDeps {
    /// The daemon's data directory. The console keeps its own files in `console` there.
    pub data_dir: PathBuf,
    /// The node that the daemon runs instances on.
    pub node: String,
    /// Set on a cluster's server.
    pub cluster_view: Option<ClusterView>,
    pub store: Arc<dyn Store>,
    /// Set if the daemon serves Consul's API.
    pub catalog: Option<synod_catalog::Catalog>,
    /// The store's membership.
    pub cluster: Arc<dyn Cluster>,
    pub member_reports: MemberReportsFn,
    /// Configurations, secrets and releases. The console only reads them.
    pub deployer: Deployer,
    pub subscriptions: Subscriptions,
    pub sagas: Sagas,
    /// Spans, logs, metrics and the timeline.
    pub telemetry: Telemetry,
    /// The state that the data plane reports.
    pub data_plane: Arc<DataPlaneView>,
    pub gateway_port: u16,
    /// The gateway's public listeners.
    pub gateway_listen: Vec<String>,
    /// Resource usage of instances.
    pub usages: UsageReader,
    /// The environments that instances inherit from `synod up`.
    pub caller_envs: EnvironmentStore,
    pub diagnose: DiagnoseFn,
}

/// The status that a store member reports.
#[derive(Clone, Debug)]
pub struct MemberReport {
    pub id: String,
    /// The leader, as this member sees it.
    pub leader: Option<String>,
    pub term: u64,
    /// The member's commit index.
    pub committed: u64,
    /// The index of the last applied entry.
    pub applied: u64,
    /// The member's watches, if it reports them.
    pub watched: Option<Vec<WatchReport>>,
}

/// Keys that are watched on a member.
#[derive(Clone, Debug)]
pub struct WatchReport {
    pub keyspace: u64,
    /// The key range, formatted for display.
    pub keys: String,
    pub watchers: usize,
    /// Number of watchers that are not reading their events.
    pub slow: usize,
}

/// A handle to the console. Clones share their state.
#[derive(Clone)]
pub struct Console(pub(crate) Arc<ConsoleState>);

pub struct ConsoleState {
    pub(crate) deps: ConsoleDeps,
    pub(crate) jobs: Jobs,
    pub(crate) logs: LogReader,
    pub(crate) addresses: AddressStore,
    pub(crate) grants: Arc<GrantStore>,
    pub(crate) versions: VersionHistory,
    pub(crate) tasks: Tasks,
    pub(crate) diagnoses: DiagnosisCache,
    /// The keyspace of ZooKeeper's tree, once it has been found.
    pub(crate) tree_keyspace: OnceLock<KeyspaceId>,
}

impl Console {
    /// Opens the console's files. If the store has no releases, records app versions until `tasks`
    /// are cancelled.
    ///
    /// # Errors
    /// Fails if the console's directory cannot be created or written.
    pub fn open(deps: ConsoleDeps, tasks: Tasks) -> io::Result<Self> {
        let directory = deps.data_dir.join("console");
        let grants = Arc::new(GrantStore::open(&directory)?);
        let versions = VersionHistory::new(directory.join("versions"));
        if !deps.deployer.control().is_supported() {
            tasks.spawn(
                TaskKind::long_running("versions"),
                versions
                    .clone()
                    .record_deployments(Arc::clone(&deps.store), deps.caller_envs.clone()),
            );
        }
        Ok(Self(Arc::new(ConsoleState {
            jobs: Jobs::new(Arc::clone(&deps.store)),
            logs: deps
                .cluster_view
                .as_ref()
                .map_or_else(|| LogReader::new(&deps.data_dir), ClusterView::log_reader),
            addresses: AddressStore::for_node(Arc::clone(&deps.store), &deps.node),
            diagnoses: DiagnosisCache::default(),
            tree_keyspace: OnceLock::new(),
            deps,
            grants,
            versions,
            tasks,
        })))
    }

    /// Runs a telemetry query on a blocking thread.
    pub(crate) async fn query_telemetry<T: Send + 'static>(
        &self,
        run: impl FnOnce(&Telemetry) -> Result<T, QueryError> + Send + 'static,
    ) -> Result<T, PageError> {
        Ok(self.deps.telemetry.query(run).await?)
    }

    /// Returns the app's keyspace, if it has one. Never creates it.
    pub(crate) async fn keyspace(&self, app: &str) -> Result<Option<KeyspaceId>, PageError> {
        let keyspaces = self.deps.subscriptions.keyspaces();
        if !self.deps.store.capabilities().streams || !keyspaces.exists(app).await? {
            return Ok(None);
        }
        Ok(Some(keyspaces.get_or_create(app).await?))
    }
}

impl Deref for Console {
    type Target = ConsoleState;

    fn deref(&self) -> &ConsoleState {
        &self.0
    }
}

//! The console as a value: what it speaks to.

use std::io;
use std::ops::Deref;
use std::path::PathBuf;
use std::sync::Arc;

use synod_agent::{EnvironmentStore, UsageReader};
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

use crate::diagnosis_cache::DiagnosisCache;
use crate::error::PageError;
use crate::grants::GrantStore;
use crate::versions::VersionHistory;

/// What `synod why` says of everything, or of one trace.
pub type DiagnoseFn =
    Arc<dyn Fn(Option<TraceId>) -> BoxFuture<'static, Result<Vec<Cause>, String>> + Send + Sync>;

/// Asks the members of the store that can be asked how they stand.
pub type MemberReportsFn = Arc<dyn Fn() -> BoxFuture<'static, Vec<MemberReport>> + Send + Sync>;

pub struct ConsoleDeps {
    /// The daemon's data directory. The console keeps its own files in `console` there.
    pub data_dir: PathBuf,
    /// The node that the daemon runs instances on.
    pub node: String,
    pub store: Arc<dyn Store>,
    /// The members behind it.
    pub cluster: Arc<dyn Cluster>,
    /// How they stand.
    pub member_reports: MemberReportsFn,
    /// Who is told of events.
    pub subscriptions: Subscriptions,
    /// What several services do together.
    pub sagas: Sagas,
    /// Spans, logs, metrics and the timeline.
    pub telemetry: Telemetry,
    /// What the data plane tells.
    pub data_plane: Arc<DataPlaneView>,
    pub gateway_port: u16,
    /// What instances take of the machine.
    pub usages: UsageReader,
    /// What callers have left for the instances of their apps.
    pub caller_envs: EnvironmentStore,
    /// Finds causes.
    pub diagnose: DiagnoseFn,
}

/// How a member of the store says that it stands.
#[derive(Clone, Debug)]
pub struct MemberReport {
    pub id: String,
    /// Whom it takes for the leader.
    pub leader: Option<String>,
    pub term: u64,
    /// The last entry that it knows to be committed.
    pub committed: u64,
    /// The last entry that it has applied.
    pub applied: u64,
    /// What is watched there, if it tells.
    pub watched: Option<Vec<WatchReport>>,
}

/// Keys that are watched on a member.
#[derive(Clone, Debug)]
pub struct WatchReport {
    /// The id of their keyspace.
    pub keyspace: u64,
    /// Which, as people write it.
    pub keys: String,
    /// By how many watchers.
    pub watchers: usize,
    /// How many of these do not read what they are sent.
    pub slow: usize,
}

/// The console. Clones are the same one.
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
}

impl Console {
    /// Opens the console's files, and keeps the versions of apps until `tasks` are cancelled.
    ///
    /// # Errors
    /// When its directory can't be used.
    pub fn open(deps: ConsoleDeps, tasks: Tasks) -> io::Result<Self> {
        let directory = deps.data_dir.join("console");
        let grants = Arc::new(GrantStore::open(&directory)?);
        let versions = VersionHistory::new(directory.join("versions"));
        tasks.spawn(
            TaskKind::long_running("versions"),
            versions.clone().record_deployments(Arc::clone(&deps.store), deps.caller_envs.clone()),
        );
        Ok(Self(Arc::new(ConsoleState {
            jobs: Jobs::new(Arc::clone(&deps.store)),
            logs: LogReader::new(&deps.data_dir),
            addresses: AddressStore::for_node(Arc::clone(&deps.store), &deps.node),
            diagnoses: DiagnosisCache::default(),
            deps,
            grants,
            versions,
            tasks,
        })))
    }

    /// Asks telemetry, on a thread that may wait for the disk.
    pub(crate) async fn query_telemetry<T: Send + 'static>(
        &self,
        run: impl FnOnce(&Telemetry) -> Result<T, QueryError> + Send + 'static,
    ) -> Result<T, PageError> {
        let telemetry = self.deps.telemetry.clone();
        // Boxing compiles tokio's task code once per result type instead of once per caller.
        let query: Box<dyn FnOnce() -> Result<T, QueryError> + Send> =
            Box::new(move || run(&telemetry));
        Ok(tokio::task::spawn_blocking(query).await??)
    }

    /// The keyspace of an app, if it has one. Looking makes none.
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

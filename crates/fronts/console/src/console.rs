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

use crate::grants::Grants;
use crate::search_cache::Searches;
use crate::trouble::Trouble;
use crate::versions::Versions;

/// What `synod why` says of everything, or of one trace.
pub type Why =
    Arc<dyn Fn(Option<TraceId>) -> BoxFuture<'static, Result<Vec<Cause>, String>> + Send + Sync>;

/// Asks the members of the store that can be asked how they stand.
pub type Members = Arc<dyn Fn() -> BoxFuture<'static, Vec<MemberReport>> + Send + Sync>;

pub struct Parts {
    /// The daemon's data directory. The console keeps its own files in `console` there.
    pub data_dir: PathBuf,
    /// The node that the daemon runs instances on.
    pub node: String,
    pub store: Arc<dyn Store>,
    /// The members behind it.
    pub cluster: Arc<dyn Cluster>,
    /// How they stand.
    pub members: Members,
    /// Who is told of events.
    pub subscriptions: Subscriptions,
    /// What several services do together.
    pub sagas: Sagas,
    /// Spans, logs, metrics and the timeline.
    pub telemetry: Telemetry,
    /// What the data plane tells.
    pub view: Arc<DataPlaneView>,
    pub gateway_port: u16,
    /// What instances take of the machine.
    pub usages: UsageReader,
    /// What callers have left for the instances of their apps.
    pub surroundings: EnvironmentStore,
    /// Finds causes.
    pub why: Why,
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
    pub watched: Option<Vec<Watched>>,
}

/// Keys that are watched on a member.
#[derive(Clone, Debug)]
pub struct Watched {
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
pub struct Console(pub(crate) Arc<Shared>);

pub struct Shared {
    pub(crate) parts: Parts,
    pub(crate) jobs: Jobs,
    pub(crate) logs: LogReader,
    pub(crate) addresses: AddressStore,
    pub(crate) grants: Arc<Grants>,
    pub(crate) versions: Versions,
    pub(crate) tasks: Tasks,
    pub(crate) searches: Searches,
}

impl Console {
    /// Opens the console's files, and keeps the versions of apps until `tasks` are cancelled.
    ///
    /// # Errors
    /// When its directory can't be used.
    pub fn open(parts: Parts, tasks: Tasks) -> io::Result<Self> {
        let directory = parts.data_dir.join("console");
        let grants = Arc::new(Grants::open(&directory)?);
        let versions = Versions::new(directory.join("versions"));
        tasks.spawn(
            TaskKind::long_running("versions"),
            versions.clone().keep(Arc::clone(&parts.store), parts.surroundings.clone()),
        );
        Ok(Self(Arc::new(Shared {
            jobs: Jobs::new(Arc::clone(&parts.store)),
            logs: LogReader::new(&parts.data_dir),
            addresses: AddressStore::for_node(Arc::clone(&parts.store), &parts.node),
            searches: Searches::default(),
            parts,
            grants,
            versions,
            tasks,
        })))
    }

    /// Asks telemetry, on a thread that may wait for the disk.
    pub(crate) async fn ask<T: Send + 'static>(
        &self,
        question: impl FnOnce(&Telemetry) -> Result<T, QueryError> + Send + 'static,
    ) -> Result<T, Trouble> {
        let telemetry = self.parts.telemetry.clone();
        // Boxing compiles tokio's task code once per result type instead of once per caller.
        let query: Box<dyn FnOnce() -> Result<T, QueryError> + Send> =
            Box::new(move || question(&telemetry));
        Ok(tokio::task::spawn_blocking(query).await??)
    }

    /// The keyspace of an app, if it has one. Looking makes none.
    pub(crate) async fn keyspace(&self, app: &str) -> Result<Option<KeyspaceId>, Trouble> {
        let keyspaces = self.parts.subscriptions.keyspaces();
        if !self.parts.store.capabilities().streams || !keyspaces.exists(app).await? {
            return Ok(None);
        }
        Ok(Some(keyspaces.get_or_create(app).await?))
    }
}

impl Deref for Console {
    type Target = Shared;

    fn deref(&self) -> &Shared {
        &self.0
    }
}

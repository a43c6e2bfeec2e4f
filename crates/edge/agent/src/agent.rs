//! The agent's main loop.
//!
//! One task per instance ([`instance`]) drives its lifecycle. The loop only spawns these tasks and
//! sends each its desired state. All state that must outlive the loop is held by the shim or in the
//! instance's directory, so a restarted agent first adopts the instances it finds there.

mod context;
mod data_cleanup;
mod gateway_progress;
mod instance;
mod networks;
mod ports;
mod quorum_check;
mod registration;
mod status_queue;

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::fs::{self, Permissions};
use std::io;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use synod_jobs::{Assignment, AssignmentChange, AssignmentWatch, StatusWriter};
use synod_logs::SegmentLimits;
use synod_placement::{Bindings, Desired, InstanceStatus, Node, Phase};
use synod_registry::{AddressStore, NODE_LEASE_TTL, NodeLease, Registry};
use synod_shim::{InstanceDirectory, ShimLauncher};
use synod_store::{BoxFuture, Error as StoreError, Store};
use synod_task::{TaskKind, Tasks};
use thiserror::Error as ThisError;
use tokio::sync::{mpsc, watch};

use crate::assignment_record::AssignmentRecord;
use crate::caller_env::EnvironmentStore;
use crate::current_process::current_executable;
use crate::last_start;
use crate::mesh_support;
use crate::probe::ProbeRegistry;
use crate::resolved_service::ProgramSource;
use crate::token::TokenRegistry;
use crate::values::{NoValues, ValueSource};
use context::AgentContext;
pub use gateway_progress::GatewayProgress;
use instance::{DesiredMode, InstanceTask};
use networks::Networks;
use ports::PortAllocator;
use quorum_check::QuorumCheck;
use status_queue::StatusQueue;

/// The maximum number of instances per node. Each uses a few of the daemon's file descriptors.
const NODE_CAPACITY: u32 = 1000;
/// The capacity of the channel on which each instance task reports once that it has finished.
const FINISHED_QUEUE_CAPACITY: usize = 64;

/// Drives the instances of one node. See [`Agent::run`].
pub struct Agent {
    context: Arc<AgentContext>,
    tasks: Tasks,
    assignments: BTreeMap<InstanceKey, Assignment>,
    running: BTreeMap<InstanceKey, InstanceTaskHandle>,
    /// The creation times of exited instances, so that they are not started again.
    exited: BTreeMap<InstanceKey, u64>,
    finished_tx: mpsc::Sender<InstanceKey>,
}

/// An instance's app and id.
type InstanceKey = (String, String);

/// A handle to the task that drives an instance.
struct InstanceTaskHandle {
    created_ms: u64,
    desired: watch::Sender<DesiredMode>,
    bindings: watch::Sender<Option<Bindings>>,
    run_updates: watch::Sender<Option<Assignment>>,
}

/// The configuration of an [`Agent`].
pub struct AgentOptions {
    /// The node that this agent runs instances for.
    pub node: String,
    /// The daemon's data directory. The agent keeps `instances/` and `logs/` in it.
    pub data_dir: PathBuf,
    /// The store with the assignments.
    pub store: Arc<dyn Store>,
    /// In a cluster, the servers' store without a cache. While it is unreachable, the agent restarts
    /// crashed instances by itself.
    pub servers: Option<Arc<dyn Store>>,
    /// The registry revisions that the gateway has applied.
    pub gateway: GatewayProgress,
    /// The probers of this node, through which an immediate probe can be requested.
    pub probes: ProbeRegistry,
    /// The gateway's own port, which no instance may use.
    pub gateway_port: Option<u16>,
    /// Where containers reach Consul's API and DNS.
    pub discovery: Option<synod_netns::DiscoveryAddresses>,
    /// Issues the tokens and URLs with which instances call Synod's app API.
    pub tokens: Option<TokenRegistry>,
    /// A task group used only by the agent. Cancelling it stops the agent and leaves the instances
    /// running.
    pub tasks: Tasks,
    /// The program and first arguments that run [`synod_shim::main`].
    pub shim: Vec<OsString>,
    /// The saved environments that instances inherit.
    pub environments: EnvironmentStore,
    /// The contents of configurations and secrets.
    pub values: Arc<dyn ValueSource>,
    /// `None` outside a cluster.
    pub programs: Option<Arc<dyn ProgramSource>>,
    /// The log size limits per slot.
    pub log_limits: SegmentLimits,
    /// The time by which the node's keys outlive the agent.
    pub lease_ttl: Duration,
}

impl AgentOptions {
    /// Creates default options. Shims run this executable with the argument `shim`.
    #[must_use]
    pub fn new(
        node: impl Into<String>,
        data_dir: impl Into<PathBuf>,
        store: Arc<dyn Store>,
        gateway: GatewayProgress,
        tasks: Tasks,
    ) -> Self {
        let data_dir = data_dir.into();
        Self {
            node: node.into(),
            environments: EnvironmentStore::new(&data_dir),
            data_dir,
            store,
            servers: None,
            gateway,
            probes: ProbeRegistry::default(),
            gateway_port: None,
            discovery: None,
            tokens: None,
            values: Arc::new(NoValues),
            programs: None,
            tasks,
            shim: vec![current_executable().into(), "shim".into()],
            log_limits: SegmentLimits::default(),
            lease_ttl: NODE_LEASE_TTL,
        }
    }
}

/// An error that stops the agent.
#[derive(Debug, ThisError)]
#[non_exhaustive]
pub enum Error {
    #[error("failed to access {path}", path = .path.display())]
    DataDir {
        path: PathBuf,
        #[source]
        source: io::Error,
    },
    #[error(transparent)]
    Registry(#[from] synod_registry::Error),
    /// The store has stopped or failed.
    #[error(transparent)]
    Store(#[from] StoreError),
}

impl Agent {
    /// Runs instances until the store stops. They then keep running under their shims.
    ///
    /// Cancel safety: may be dropped at any time; the next run adopts the instances.
    ///
    /// # Errors
    /// Fails if the data directory is unusable, or if the store fails or stops.
    pub fn run(mut options: AgentOptions) -> BoxFuture<'static, Result<(), Error>> {
        Box::pin(async move {
            // Make the path absolute, because shims run in other working directories.
            options.data_dir = std::path::absolute(&options.data_dir)
                .map_err(|source| Error::DataDir { path: options.data_dir, source })?;
            create_directories(&options.data_dir)?;
            let tasks = options.tasks.clone();
            let _cancel_guard = CancelOnDrop(tasks.clone());
            let store = options.store.clone();
            let lease = Arc::new(grant_lease(&options).await?);
            let (assigned, mut assignments) =
                AssignmentWatch::open(store.clone(), &options.node).await?;
            let writer = assignments.writer();
            let statuses = Arc::new(StatusQueue::default());

            let renewed_lease = lease.clone();
            tasks.spawn(TaskKind::long_running("node-lease"), async move {
                renewed_lease.keep_alive().await;
            });
            let is_cluster = options.servers.is_some();
            let mesh_problem = watch::Sender::new(mesh_support::missing_programs());
            let node = register_node(
                options.node.clone(),
                is_cluster,
                mesh_problem.subscribe(),
                lease.clone(),
                writer.clone(),
            );
            tasks.spawn(TaskKind::long_running("node-record"), node);
            tasks.spawn(TaskKind::transient("mesh-support"), async move {
                mesh_support::monitor(&mesh_problem, is_cluster).await;
            });
            let status_queue = statuses.clone();
            tasks.spawn(TaskKind::long_running("statuses"), async move {
                status_queue.run(&writer).await;
            });
            let address_watch =
                AddressStore::for_node(store.clone(), &options.node).watch(None).await?;
            let (addresses, addresses_rx) =
                watch::channel(Arc::new(address_watch.entries().clone()));
            tasks.spawn(TaskKind::long_running("addresses"), address_watch.publish(addresses));
            let api_port = options.tokens.as_ref().and_then(TokenRegistry::port);
            let networks = Arc::new(Networks::new(
                options.data_dir.clone(),
                addresses_rx.clone(),
                api_port,
                options.discovery,
            ));
            tasks.spawn(TaskKind::long_running("networks"), networks.clone().run());
            if options.servers.is_some() {
                let watch = networks.clone().watch_cluster(store.clone(), &options.node).await?;
                tasks.spawn(TaskKind::long_running("cluster-network"), watch);
            }

            let (finished_tx, mut finished_rx) = mpsc::channel(FINISHED_QUEUE_CAPACITY);
            let context = Arc::new(AgentContext {
                node: options.node,
                logs_dir: options.data_dir.join("logs"),
                data_dir: options.data_dir,
                shim_launcher: ShimLauncher::new(options.shim),
                registry: Registry::new(store),
                quorum: options.servers.map(QuorumCheck::new),
                lease,
                statuses,
                addresses: addresses_rx,
                gateway: options.gateway,
                probes: options.probes,
                environments: options.environments,
                values: options.values,
                programs: options.programs,
                log_limits: options.log_limits,
                tokens: options.tokens,
                networks,
                ports: Arc::new(PortAllocator::new(options.gateway_port)),
            });
            let mut agent = Self {
                context,
                tasks,
                assignments: BTreeMap::new(),
                running: BTreeMap::new(),
                exited: BTreeMap::new(),
                finished_tx,
            };
            agent.context.environments.remove_unused(|id| assignments.may_need_environment(id));
            agent.recover(assigned, &assignments)?;
            if let Some(tokens) = &agent.context.tokens {
                tokens.mark_recovered();
            }
            loop {
                // Handle finished tasks first, because a new instance may reuse an id.
                tokio::select! {
                    biased;
                    ended = finished_rx.recv() => {
                        agent.on_finished(&ended.expect("the agent keeps a sender"));
                    }
                    changes = assignments.next() => {
                        for change in changes? {
                            agent.on_change(change);
                        }
                    }
                }
            }
        })
    }

    /// Adopts the instances found on disk and starts the other assigned ones.
    fn recover(
        &mut self,
        assigned: Vec<Assignment>,
        assignments: &AssignmentWatch,
    ) -> Result<(), Error> {
        for assignment in assigned {
            let key = (assignment.instance.app.clone(), assignment.instance.id.clone());
            self.record_slot_paths(&assignment);
            self.assignments.insert(key, assignment);
        }
        let instances = self.context.data_dir.join("instances");
        let to_error = |source| Error::DataDir { path: instances, source };
        let directories = InstanceDirectory::all(&self.context.data_dir).map_err(to_error)?;
        // All instances reclaim their addresses and volumes before the first one's task runs.
        let adopted: Vec<_> =
            directories.iter().filter_map(|directory| self.adopt(directory, assignments)).collect();
        for (key, task, record) in adopted {
            self.spawn(key, task.run_adopted(record));
        }
        let keys: Vec<InstanceKey> = self.assignments.keys().cloned().collect();
        for key in keys {
            let service = self.assignments[&key].job.spec.name.clone();
            self.delete_unneeded_data(&key.0, &service);
            self.sync_instance(&key);
        }
        Ok(())
    }

    /// Creates the task for an instance that an earlier agent started, if it has a record.
    fn adopt(
        &mut self,
        directory: &InstanceDirectory,
        assignments: &AssignmentWatch,
    ) -> Option<(InstanceKey, InstanceTask, AssignmentRecord)> {
        let key = directory.app_and_id()?;
        let record = directory.assignment::<AssignmentRecord>().unwrap_or_else(|error| {
            let path = directory.path().display();
            tracing::warn!(%path, %error, "failed to read the instance's record");
            None
        });
        let unreadable_app = assignments.statuses_if_unreadable(&key.0);
        let Some(record) = record else {
            // `sync_instance` handles instances that are assigned.
            if unreadable_app.is_none() && !self.assignments.contains_key(&key) {
                let task = self.create_task(&key, 0, DesiredMode::Stop, None);
                self.spawn(key, async move { task.run_without_record(None).await });
            }
            return None;
        };
        let assignment = self.assignments.get(&key);
        let assignment =
            assignment.filter(|assignment| assignment.instance.created_ms == record.created_ms);
        let (desired, last_status) = match (assignment, unreadable_app) {
            (Some(assignment), _) => (desired_mode(assignment), assignment.status.clone()),
            (None, Some(statuses)) => {
                let last_status = statuses.get(&key.1).cloned();
                // The job is unreadable, so the current directory is unknown. Keep the instance's
                // role until it is known.
                let is_rebuilding =
                    last_status.as_ref().is_some_and(|status| status.standby_address.is_some());
                (if is_rebuilding { DesiredMode::Rebuild } else { DesiredMode::Run }, last_status)
            }
            (None, None) => (DesiredMode::Stop, None),
        };
        let assignment = assignment.cloned();
        let mut task = self.create_task(&key, record.created_ms, desired, last_status);
        assignment.iter().for_each(|assignment| task.allow_local_restart(assignment));
        task.reclaim(&record);
        Some((key, task, record))
    }

    fn on_change(&mut self, change: AssignmentChange) {
        let key = match change {
            AssignmentChange::Removed { app, id } => {
                let key = (app, id);
                if let Some(removed) = self.assignments.remove(&key) {
                    self.delete_unneeded_data(&key.0, &removed.job.spec.name);
                }
                key
            }
            AssignmentChange::Set(assignment) => {
                let key = (assignment.instance.app.clone(), assignment.instance.id.clone());
                let service = assignment.job.spec.name.clone();
                self.record_slot_paths(&assignment);
                self.update_run(&key, &assignment);
                self.assignments.insert(key.clone(), assignment);
                self.delete_unneeded_data(&key.0, &service);
                key
            }
            AssignmentChange::EnvironmentUnused { environment_id } => {
                return self.context.environments.remove(&environment_id);
            }
            AssignmentChange::ValuesOutdated { app, service } => {
                return last_start::remove_service_values(&self.context.data_dir, &app, &service);
            }
            AssignmentChange::AppReadable { app } => {
                let app_keys = self.running.keys().filter(|key| key.0 == app);
                return app_keys
                    .cloned()
                    .collect::<Vec<_>>()
                    .iter()
                    .for_each(|key| self.sync_instance(key));
            }
        };
        self.sync_instance(&key);
    }

    /// Sends a changed job to a run's task, which uses it unless the run has started.
    fn update_run(&self, key: &InstanceKey, assignment: &Assignment) {
        if assignment.instance.run.is_some()
            && self.assignments.get(key).is_some_and(|old| old.job != assignment.job)
            && let Some(task) = self.running.get(key)
        {
            task.run_updates.send_replace(Some(assignment.clone()));
        }
    }

    fn on_finished(&mut self, key: &InstanceKey) {
        if let Some(task) = self.running.remove(key) {
            self.exited.insert(key.clone(), task.created_ms);
        }
        if let Some(assignment) = self.assignments.get(key) {
            self.delete_unneeded_data(&key.0, &assignment.job.spec.name);
        }
        self.sync_instance(key);
    }

    /// Makes an instance's task and directory match its assignment.
    fn sync_instance(&mut self, key: &InstanceKey) {
        let assignment = self.assignments.get(key);
        let created_ms = assignment.map(|assignment| assignment.instance.created_ms);
        if let Some(assignment) = assignment {
            self.context.networks.set_app(&assignment.app);
        }
        if let Some(task) = self.running.get(key) {
            let wanted = self.wanted_bindings(key, task.created_ms);
            if *task.bindings.borrow() != wanted {
                task.bindings.send_replace(wanted);
            }
            // Follow the assignment only if it is for this very instance. Otherwise stop the
            // instance.
            let is_same_instance = created_ms == Some(task.created_ms);
            let next = match assignment.filter(|_| is_same_instance) {
                Some(assignment) if assignment.instance.desired == Desired::Hold => return,
                Some(assignment) => desired_mode(assignment),
                None => DesiredMode::Stop,
            };
            task.desired.send_if_modified(|desired| {
                let previous = *desired;
                *desired = previous.transition_to(next);
                *desired != previous
            });
            return;
        }
        let exited_created_ms = self.exited.get(key).copied();
        let is_replaced = exited_created_ms.is_some() && exited_created_ms != created_ms;
        if is_replaced {
            self.exited.remove(key);
            remove_directory(&InstanceDirectory::new(&self.context.data_dir, &key.0, &key.1));
        }
        let Some(assignment) = assignment.cloned() else { return };
        // The stored status may belong to an earlier instance with this id.
        let previous = assignment.status.clone().filter(|_| !is_replaced);
        let has_exited = previous.as_ref().is_some_and(|status| status.phase == Phase::Exited);
        if self.exited.contains_key(key)
            || has_exited
            || assignment.instance.desired == Desired::Hold
        {
            return;
        }
        let mut task = self.create_task(
            key,
            assignment.instance.created_ms,
            desired_mode(&assignment),
            previous,
        );
        task.join_network(&assignment);
        task.allow_local_restart(&assignment);
        self.spawn(key.clone(), async move { task.run_without_record(Some(assignment)).await });
    }

    /// Returns the job's bindings if the instance is current. Those of another version of the job
    /// may not suit its program. A run outlasts updates, so it keeps the values of its start.
    fn wanted_bindings(&self, key: &InstanceKey, created_ms: u64) -> Option<Bindings> {
        let assignment = self.assignments.get(key).filter(|it| it.instance.run.is_none())?;
        let is_current = assignment.instance.created_ms == created_ms && assignment.is_current();
        is_current.then(|| assignment.job.bindings.clone())
    }

    fn create_task(
        &mut self,
        key: &InstanceKey,
        created_ms: u64,
        desired: DesiredMode,
        last_status: Option<InstanceStatus>,
    ) -> InstanceTask {
        let (desired, receiver) = watch::channel(desired);
        let (bindings, wanted) = watch::channel(self.wanted_bindings(key, created_ms));
        let (run_updates, updates) = watch::channel(None);
        let handle = InstanceTaskHandle { created_ms, desired, bindings, run_updates };
        self.running.insert(key.clone(), handle);
        let (app, id) = key;
        InstanceTask::new(self.context.clone(), app, id, receiver, wanted, updates, last_status)
    }

    fn spawn(&self, key: InstanceKey, task: impl Future<Output = ()> + Send + 'static) {
        // Notify the loop even if the task panics.
        let guard = TaskFinishedGuard {
            finished_tx: self.finished_tx.clone(),
            key,
            tasks: self.tasks.clone(),
        };
        self.tasks.spawn(TaskKind::transient("instance"), async move {
            let _guard = guard;
            task.await;
        });
    }
}

/// Keeps the record of a cluster's node that runs no agent. Returns only on an error.
pub async fn report_liveness(options: AgentOptions) -> Result<(), Error> {
    let lease = Arc::new(grant_lease(&options).await?);
    let writer = AssignmentWatch::open(options.store, &options.node).await?.1.writer();
    let node = register_node(options.node, true, watch::channel(None).1, lease.clone(), writer);
    tokio::join!(lease.keep_alive(), node);
    Ok(())
}

/// Retries in a cluster, whose nodes outlast the outages of its servers.
async fn grant_lease(options: &AgentOptions) -> Result<NodeLease, synod_registry::Error> {
    loop {
        match NodeLease::grant(options.store.clone(), options.lease_ttl).await {
            Err(error) if options.servers.is_some() => {
                tracing::warn!(%error, "failed to get the node's lease; retrying");
                // No event announces that the servers are back.
                tokio::time::sleep(quorum_check::RECHECK_INTERVAL).await;
            }
            granted => return granted,
        }
    }
}

fn desired_mode(assignment: &Assignment) -> DesiredMode {
    match assignment.instance.desired {
        Desired::Run if assignment.is_rebuilding() => DesiredMode::Rebuild,
        Desired::Run if assignment.instance.on_standby => DesiredMode::Standby,
        Desired::Run => DesiredMode::Run,
        Desired::Stop if assignment.may_finish() => DesiredMode::Finish,
        Desired::Hold | Desired::Stop => DesiredMode::Stop,
    }
}

/// Cancels a task group when the agent's future finishes or is dropped.
struct CancelOnDrop(Tasks);

impl Drop for CancelOnDrop {
    fn drop(&mut self) {
        self.0.cancel();
    }
}

/// Notifies the agent's loop when an instance task finishes or panics.
struct TaskFinishedGuard {
    finished_tx: mpsc::Sender<InstanceKey>,
    key: InstanceKey,
    tasks: Tasks,
}

impl Drop for TaskFinishedGuard {
    fn drop(&mut self) {
        let key = std::mem::take(&mut self.key);
        let Err(mpsc::error::TrySendError::Full(key)) = self.finished_tx.try_send(key) else {
            return;
        };
        if self.tasks.is_cancelled() {
            return;
        }
        let finished_tx = self.finished_tx.clone();
        self.tasks.spawn(TaskKind::transient("instance-end"), async move {
            let _ = finished_tx.send(key).await;
        });
    }
}

/// Identifies this process's network namespace among those of all machines.
fn network_id() -> Option<String> {
    let namespace = std::fs::read_link("/proc/self/ns/net").ok()?;
    Some(format!("{}/{}", synod_sys::process::boot_id()?, namespace.display()))
}

/// Writes the node's record under its lease, and again whenever the lease is replaced or
/// `mesh_problem` changes.
async fn register_node(
    name: String,
    is_cluster: bool,
    mut mesh_problem: watch::Receiver<Option<String>>,
    lease: Arc<NodeLease>,
    writer: StatusWriter,
) {
    let containment = synod_sys::cgroup::containment().to_string();
    let mut attributes = BTreeMap::from([
        ("containment".to_owned(), containment),
        ("os".to_owned(), std::env::consts::OS.to_owned()),
    ]);
    attributes.extend(crate::node_attributes::machine_attributes(is_cluster));
    attributes.extend(network_id().map(|id| (Node::NETWORK.to_owned(), id)));
    let mut node = Node { name, eligible: true, capacity: NODE_CAPACITY, attributes };
    let mut current = lease.subscribe();
    loop {
        let id = *current.borrow_and_update();
        node.attributes.remove(Node::MESH_UNSUPPORTED);
        let problem = mesh_problem.borrow_and_update().clone();
        node.attributes.extend(problem.map(|it| (Node::MESH_UNSUPPORTED.to_owned(), it)));
        while let Err(error) = writer.write_node(id, &node).await {
            tracing::warn!(%error, node = node.name, "failed to write the node's record");
            tokio::time::sleep(context::STORE_RETRY_DELAY).await;
            if current.has_changed().unwrap_or(false) {
                break;
            }
        }
        tokio::select! {
            biased;
            changed = current.changed() => if changed.is_err() { return },
            Ok(()) = mesh_problem.changed() => {}
        }
    }
}

fn remove_directory(directory: &InstanceDirectory) {
    if let Err(error) = last_start::archive_and_remove(directory) {
        let path = directory.path().display();
        tracing::warn!(%path, %error, "failed to remove the instance's directory");
    }
}

fn create_directories(data_dir: &Path) -> Result<(), Error> {
    for name in ["instances", "logs"] {
        let path = data_dir.join(name);
        let result = fs::create_dir_all(&path)
            .and_then(|()| fs::set_permissions(&path, Permissions::from_mode(0o700)));
        result.map_err(|source| Error::DataDir { path, source })?;
    }
    Ok(())
}

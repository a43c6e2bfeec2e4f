//! The daemon's side: assignments in, statuses and registrations out.
//!
//! One task per instance ([`instance`]) takes it through its life; this loop only tells each what
//! is wanted of its instance, and starts tasks for new ones. Everything an instance needs to
//! outlive this loop is with its shim and in its directory, so a restarted agent first takes up
//! what it finds there.

mod context;
mod gateway_progress;
mod instance;
mod ports;
mod registration;
mod statuses;
mod unneeded;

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
use synod_placement::{Desired, InstanceStatus, Node, Phase};
use synod_registry::{AddressStore, NODE_LEASE_TTL, NodeLease, Registry};
use synod_shim::{InstanceDirectory, ShimLauncher};
use synod_store::{BoxFuture, Error as StoreError, Store};
use synod_task::{TaskKind, Tasks};
use thiserror::Error as ThisError;
use tokio::sync::{mpsc, watch};

use crate::assignment_record::AssignmentRecord;
use crate::current_process::this_program;
use crate::last;
use crate::pass::Passes;
use crate::probe::Roster;
use crate::surroundings::KeptSurroundings;
use context::Context;
pub use gateway_progress::GatewayProgress;
use instance::{InstanceTask, Wanted};
use ports::Ports;
use statuses::Statuses;

/// The most instances that one node takes; each holds a few descriptors of the daemon.
const CAPACITY: u32 = 1000;
/// Instances that ended and whose end the loop has not seen; each task sends one message.
const FINISHED_AHEAD: usize = 64;

/// Drives the instances of one node. See [`Agent::run`].
pub struct Agent {
    context: Arc<Context>,
    tasks: Tasks,
    assignments: BTreeMap<Key, Assignment>,
    running: BTreeMap<Key, Running>,
    /// Instances that ended, by when they were made: they stay ended.
    ended: BTreeMap<Key, u64>,
    finished: mpsc::Sender<Key>,
}

/// An instance's app and id.
type Key = (String, String);

/// A task that drives an instance.
struct Running {
    created_ms: u64,
    wanted: watch::Sender<Wanted>,
}

/// What an [`Agent`] needs to know.
pub struct AgentOptions {
    /// The node that this agent runs instances for.
    pub node: String,
    /// The daemon's data directory. The agent keeps `instances/` and `logs/` in it.
    pub data_dir: PathBuf,
    /// The store with the assignments.
    pub store: Arc<dyn Store>,
    /// How far the gateway follows the registry.
    pub gateway: GatewayProgress,
    /// Where to say that an instance may be gone.
    pub roster: Roster,
    /// The port that the gateway has for itself, which no instance can have.
    pub gateway_port: Option<u16>,
    /// Where to say which instances may ask for what their apps have in Synod, and what tells them where.
    pub passes: Option<Passes>,
    /// Where the agent's tasks belong: a node of its own. Cancelling it ends the agent and leaves
    /// the instances running.
    pub tasks: Tasks,
    /// The program and first arguments that run [`synod_shim::main`].
    pub shim: Vec<OsString>,
    /// What instances inherit.
    pub surroundings: KeptSurroundings,
    /// How much output a slot keeps.
    pub log_limits: SegmentLimits,
    /// How long the node's keys outlive the agent.
    pub lease_ttl: Duration,
}

impl AgentOptions {
    /// The usual: shims are this program with the argument `shim`.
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
            surroundings: KeptSurroundings::new(&data_dir),
            data_dir,
            store,
            gateway,
            roster: Roster::default(),
            gateway_port: None,
            passes: None,
            tasks,
            shim: vec![this_program().into(), "shim".into()],
            log_limits: SegmentLimits::default(),
            lease_ttl: NODE_LEASE_TTL,
        }
    }
}

/// Why an agent ended.
#[derive(Debug, ThisError)]
#[non_exhaustive]
pub enum Error {
    /// The data directory can't be used.
    #[error("{path} cannot be used", path = .path.display())]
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
    /// Runs instances until the store stops. What runs then goes on under its shims.
    ///
    /// Cancel safety: may be dropped at any time; the next run takes up what it finds.
    ///
    /// # Errors
    /// When the data directory can't be used, or the store fails or stops.
    pub fn run(mut options: AgentOptions) -> BoxFuture<'static, Result<(), Error>> {
        Box::pin(async move {
            // Shims have other working directories.
            options.data_dir = std::path::absolute(&options.data_dir)
                .map_err(|source| Error::DataDir { path: options.data_dir, source })?;
            make_directories(&options.data_dir)?;
            let tasks = options.tasks.clone();
            let _end = CancelOnDrop(tasks.clone());
            let store = options.store.clone();
            let lease = Arc::new(NodeLease::grant(store.clone(), options.lease_ttl).await?);
            let (found, mut assignments) =
                AssignmentWatch::open(store.clone(), &options.node).await?;
            let writer = assignments.writer();
            let statuses = Arc::new(Statuses::default());

            let kept = lease.clone();
            tasks.spawn(
                TaskKind::long_running("node-lease"),
                async move { kept.keep_alive().await },
            );
            let node = announce(options.node.clone(), lease.clone(), writer.clone());
            tasks.spawn(TaskKind::long_running("node-record"), node);
            let written = statuses.clone();
            tasks.spawn(
                TaskKind::long_running("statuses"),
                async move { written.run(&writer).await },
            );
            let book = AddressStore::for_node(store.clone(), &options.node).watch(None).await?;
            let (addresses, known) = watch::channel(Arc::new(book.entries().clone()));
            tasks.spawn(TaskKind::long_running("addresses"), book.publish(addresses));

            let (finished, mut ends) = mpsc::channel(FINISHED_AHEAD);
            let context = Arc::new(Context {
                node: options.node,
                logs: options.data_dir.join("logs"),
                data_dir: options.data_dir,
                driver: ShimLauncher::new(options.shim),
                registry: Registry::new(store),
                lease,
                statuses,
                addresses: known,
                gateway: options.gateway,
                roster: options.roster,
                surroundings: options.surroundings,
                log_limits: options.log_limits,
                passes: options.passes,
                ports: Arc::new(Ports::new(options.gateway_port)),
            });
            let mut agent = Self {
                context,
                tasks,
                assignments: BTreeMap::new(),
                running: BTreeMap::new(),
                ended: BTreeMap::new(),
                finished,
            };
            agent.context.surroundings.remove_left(|id| assignments.may_need_environment(id));
            agent.begin(found, &assignments)?;
            if let Some(passes) = &agent.context.passes {
                passes.are_complete();
            }
            loop {
                // Ends first: an instance may be followed by another of its id.
                tokio::select! {
                    biased;
                    ended = ends.recv() => {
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

    /// Takes up what is assigned and what is found on disk.
    fn begin(&mut self, assigned: Vec<Assignment>, known: &AssignmentWatch) -> Result<(), Error> {
        for assignment in assigned {
            let key = (assignment.instance.app.clone(), assignment.instance.id.clone());
            self.assignments.insert(key, assignment);
        }
        let instances = self.context.data_dir.join("instances");
        let failed = |source| Error::DataDir { path: instances, source };
        for directory in InstanceDirectory::all(&self.context.data_dir).map_err(failed)? {
            self.take_up(&directory, known);
        }
        let keys: Vec<Key> = self.assignments.keys().cloned().collect();
        for key in keys {
            let service = self.assignments[&key].job.spec.name.clone();
            self.delete_unneeded(&key.0, &service);
            self.settle(&key);
        }
        Ok(())
    }

    /// Takes up an instance that was started before.
    fn take_up(&mut self, directory: &InstanceDirectory, known: &AssignmentWatch) {
        let Some(key) = directory.names() else { return };
        let record = directory.assignment::<AssignmentRecord>().unwrap_or_else(|error| {
            let path = directory.path().display();
            tracing::warn!(%path, %error, "an instance's record can't be read");
            None
        });
        let left_alone = known.statuses_if_unreadable(&key.0);
        let Some(record) = record else {
            // What is assigned is looked for when it is settled.
            if left_alone.is_none() && !self.assignments.contains_key(&key) {
                let task = self.task(&key, 0, Wanted::Stop, None);
                self.spawn(key, async move { task.run_unrecorded(None).await });
            }
            return;
        };
        let assignment = self.assignments.get(&key);
        let assignment = assignment.filter(|one| one.instance.created_ms == record.created_ms);
        let (wanted, before) = match (assignment, left_alone) {
            (Some(assignment), _) => (wanted(assignment), assignment.status.clone()),
            (None, Some(statuses)) => {
                let before = statuses.get(&key.1).cloned();
                // Whether its directory is the current one by now is not known; until it is, nothing changes.
                let fills = before.as_ref().is_some_and(|status| status.standby.is_some());
                (if fills { Wanted::Fill } else { Wanted::Run }, before)
            }
            (None, None) => (Wanted::Stop, None),
        };
        let mut task = self.task(&key, record.created_ms, wanted, before);
        task.admit(&record.service.name, record.created_ms);
        self.spawn(key, async move { task.run_found(record).await });
    }

    fn on_change(&mut self, change: AssignmentChange) {
        let key = match change {
            AssignmentChange::Removed { app, id } => {
                let key = (app, id);
                if let Some(ended) = self.assignments.remove(&key) {
                    self.delete_unneeded(&key.0, &ended.job.spec.name);
                }
                key
            }
            AssignmentChange::Set(assignment) => {
                let key = (assignment.instance.app.clone(), assignment.instance.id.clone());
                let service = assignment.job.spec.name.clone();
                self.assignments.insert(key.clone(), assignment);
                self.delete_unneeded(&key.0, &service);
                key
            }
            AssignmentChange::EnvironmentUnused { environment_id: surroundings } => {
                return self.context.surroundings.remove(&surroundings);
            }
            AssignmentChange::Readable { app } => {
                let of_app = self.running.keys().filter(|key| key.0 == app);
                return of_app.cloned().collect::<Vec<_>>().iter().for_each(|key| self.settle(key));
            }
        };
        self.settle(&key);
    }

    fn on_finished(&mut self, key: &Key) {
        if let Some(task) = self.running.remove(key) {
            self.ended.insert(key.clone(), task.created_ms);
        }
        if let Some(ended) = self.assignments.get(key) {
            self.delete_unneeded(&key.0, &ended.job.spec.name);
        }
        self.settle(key);
    }

    /// Makes an instance's task and directory match its assignment.
    fn settle(&mut self, key: &Key) {
        let assignment = self.assignments.get(key);
        let created_ms = assignment.map(|assignment| assignment.instance.created_ms);
        if let Some(task) = self.running.get(key) {
            // The record of this very instance says what is wanted; without it, that it ends.
            let same = created_ms == Some(task.created_ms);
            let now = match assignment.filter(|_| same) {
                Some(one) if one.instance.desired == Desired::Hold => return,
                Some(one) => wanted(one),
                None => Wanted::Stop,
            };
            task.wanted.send_if_modified(|wanted| {
                let before = *wanted;
                *wanted = before.then(now);
                *wanted != before
            });
            return;
        }
        let has_ended = self.ended.get(key).copied();
        let is_another = has_ended.is_some() && has_ended != created_ms;
        if is_another {
            self.ended.remove(key);
            remove(&InstanceDirectory::new(&self.context.data_dir, &key.0, &key.1));
        }
        let Some(assignment) = assignment.cloned() else { return };
        // What was last written may be of the one before it.
        let before = assignment.status.clone().filter(|_| !is_another);
        let over = before.as_ref().is_some_and(|status| status.phase == Phase::Exited);
        if self.ended.contains_key(key) || over || assignment.instance.desired == Desired::Hold {
            return;
        }
        let task = self.task(key, assignment.instance.created_ms, wanted(&assignment), before);
        self.spawn(key.clone(), async move { task.run_unrecorded(Some(assignment)).await });
    }

    fn task(
        &mut self,
        key: &Key,
        created_ms: u64,
        wanted: Wanted,
        before: Option<InstanceStatus>,
    ) -> InstanceTask {
        let (wanted, receiver) = watch::channel(wanted);
        self.running.insert(key.clone(), Running { created_ms, wanted });
        let (app, id) = key;
        InstanceTask::new(self.context.clone(), app, id, receiver, before)
    }

    fn spawn(&self, key: Key, task: impl Future<Output = ()> + Send + 'static) {
        // The loop learns of the end also when the task panics.
        let end = SendOnDrop { finished: self.finished.clone(), key, tasks: self.tasks.clone() };
        self.tasks.spawn(TaskKind::transient("instance"), async move {
            let _end = end;
            task.await;
        });
    }
}

fn wanted(assignment: &Assignment) -> Wanted {
    match assignment.instance.desired {
        Desired::Run if assignment.is_filling() => Wanted::Fill,
        Desired::Run if assignment.instance.on_standby => Wanted::Rest,
        Desired::Run => Wanted::Run,
        Desired::Stop if assignment.may_finish() => Wanted::Finish,
        Desired::Hold | Desired::Stop => Wanted::Stop,
    }
}

/// Cancels a node of the task tree when the agent's future ends or is dropped.
struct CancelOnDrop(Tasks);

impl Drop for CancelOnDrop {
    fn drop(&mut self) {
        self.0.cancel();
    }
}

struct SendOnDrop {
    finished: mpsc::Sender<Key>,
    key: Key,
    tasks: Tasks,
}

impl Drop for SendOnDrop {
    fn drop(&mut self) {
        let key = std::mem::take(&mut self.key);
        let Err(mpsc::error::TrySendError::Full(key)) = self.finished.try_send(key) else { return };
        if self.tasks.is_cancelled() {
            return;
        }
        let finished = self.finished.clone();
        self.tasks.spawn(TaskKind::transient("instance-end"), async move {
            let _ = finished.send(key).await;
        });
    }
}

/// Identifies this process's network namespace among those of all machines.
fn network_id() -> Option<String> {
    let namespace = std::fs::read_link("/proc/self/ns/net").ok()?;
    Some(format!("{}/{}", synod_sys::process::boot_id()?, namespace.display()))
}

/// Keeps the node's record under its lease, also when that is replaced.
async fn announce(name: String, lease: Arc<NodeLease>, writer: StatusWriter) {
    let containment = synod_sys::cgroup::containment().to_string();
    let mut attributes = BTreeMap::from([
        ("arch".to_owned(), std::env::consts::ARCH.to_owned()),
        ("containment".to_owned(), containment),
        ("os".to_owned(), std::env::consts::OS.to_owned()),
    ]);
    attributes.extend(network_id().map(|id| (Node::NETWORK.to_owned(), id)));
    let node = Node { name, eligible: true, capacity: CAPACITY, attributes };
    let mut current = lease.subscribe();
    loop {
        let id = *current.borrow_and_update();
        while let Err(error) = writer.write_node(id, &node).await {
            tracing::warn!(%error, node = node.name, "the node's record was not written");
            tokio::time::sleep(context::STORE_AGAIN).await;
            if current.has_changed().unwrap_or(false) {
                break;
            }
        }
        if current.changed().await.is_err() {
            return;
        }
    }
}

fn remove(directory: &InstanceDirectory) {
    if let Err(error) = last::retire(directory) {
        let path = directory.path().display();
        tracing::warn!(%path, %error, "an instance's directory was not removed");
    }
}

fn make_directories(data_dir: &Path) -> Result<(), Error> {
    for name in ["instances", "logs"] {
        let path = data_dir.join(name);
        let made = fs::create_dir_all(&path)
            .and_then(|()| fs::set_permissions(&path, Permissions::from_mode(0o700)));
        made.map_err(|source| Error::DataDir { path, source })?;
    }
    Ok(())
}

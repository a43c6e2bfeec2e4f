//! The daemon's data plane: a process that holds the listeners and moves requests.
//!
//! It runs on when the daemon dies or ends while instances run, and the next daemon takes it up. One that was
//! begun otherwise than this daemon wants, as after an upgrade, is replaced: the new one takes the
//! listeners, and the old one ends with its last connection. So each has a directory of its own, whose
//! name is a number.

use std::future::pending;
use std::net::{SocketAddr, TcpListener};
use std::os::unix::fs::{DirBuilderExt, MetadataExt};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use std::{fs, io};

use anyhow::{Context, Result};
use synod_agent::{SystemProcess, offline};
use synod_base::Backoff;
use synod_datadir::DataDir;
use synod_proxy::{
    ControlConnection, DataPlaneSetup, DataPlaneView, ProxyBindError, TrustedProxies,
};
use synod_serve::{ConnectionLimit, ConnectionMetrics, FrontListener, FrontServer};
use synod_store::{Consistency, KeyRange, RangeRequest, Revision, SYNOD, Store};
use synod_sys::process::Process;
use synod_task::{TaskKind, Tasks};
use tokio::time::{Instant, sleep, timeout};

use crate::app_server;
use crate::gateway_port::PortChoice;
use crate::options::DaemonOptions;
use crate::store_handle::StoreHandle;

const SUPERVISOR_TASK: TaskKind = TaskKind::transient("data-plane-keeper");
const CONTROL_TASK: TaskKind = TaskKind::long_running("data-plane").graceful();
const RETIRE_TASK: TaskKind = TaskKind::transient("data-plane-retired");

/// Those that retire have a connection each.
const CLIENTS_MAX: usize = 64;
/// How long one that runs may take to say what it has. Without it the gateway would lose its port.
const ADOPT_TIMEOUT: Duration = Duration::from_secs(10);
/// How often one that starts is looked for: first often, since everybody waits for it.
const POLL_BACKOFF: Backoff = Backoff::from_millis(1, 50);
/// How long connections wait for one that starts, and for one that comes again after a failure, before they
/// are told.
const START_TIMEOUT: Duration = Duration::from_secs(30);
const RESTART_TIMEOUT: Duration = Duration::from_secs(5);
/// One that served for so long did not fail at its start. After a few that did, callers do not wait.
const HEALTHY_UPTIME: Duration = Duration::from_secs(10);
const FAILURES_MAX: u32 = 3;
/// How long those who were accepted in its place may take to ask, once it has come.
const FALLBACK_DRAIN_TIMEOUT: Duration = Duration::from_secs(2);
/// How long one that begins may keep a daemon that ends.
const SERVING_TIMEOUT: Duration = Duration::from_secs(5);
/// How long the port that the gateway has left may be in use afterwards.
const PORT_RELEASE_TIMEOUT: Duration = Duration::from_secs(5);
/// How long those who look after it may take to let go of it.
const TASK_SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(1);

/// What the daemon has of its data plane.
pub struct DataPlaneHandle {
    view: Arc<DataPlaneView>,
    port: u16,
    dirs: GenerationDirs,
    tasks: Tasks,
}

/// Where data planes have their directories.
#[derive(Clone, Debug)]
struct GenerationDirs {
    data_dir: PathBuf,
    directory: PathBuf,
}

impl DataPlaneHandle {
    /// Takes up the data plane that runs, or starts one. Connections wait until it serves.
    pub async fn start(
        data_dir: &DataDir,
        args: &DaemonOptions,
        adopted: &StoreHandle,
        trusted_proxies: &TrustedProxies,
        view: DataPlaneView,
        metrics: &ConnectionMetrics,
        tasks: &Tasks,
    ) -> Result<Self> {
        let dirs = GenerationDirs::new(data_dir)?;
        let tasks = tasks.child();
        let view = Arc::new(view);
        let mut running = dirs.adopt_newest(&view).await?;
        app_server::bind(data_dir, &view)?;
        let previous = view.gateway_address();
        let (port, is_moved) = listen(data_dir, args, &view)?;

        let store = dirs.directory.join("store.sock");
        self::store_listener(&store, adopted, &tasks).await?.start(metrics, &tasks);
        let setup = DataPlaneSetup {
            program: executable_id()?,
            node: adopted.node.clone(),
            store,
            cluster: adopted.cluster.status().await?.cluster.to_string(),
            trusted_proxies: trusted_proxies.to_string(),
        };
        // One that has seen more than there is would wait for that: somebody has put back an older copy of the store.
        let revision = revision(&*adopted.store).await?;
        let is_ahead = *view.routed().borrow() > revision;
        let is_reusable = |running: &(u32, ControlConnection)| {
            !is_moved && !is_ahead && running.1.setup() == Some(&setup)
        };
        let adopted = running.take_if(|running| is_reusable(running));
        let next = dirs.generations()?.last().map_or(1, |newest| newest + 1);
        let generation = adopted.as_ref().map_or(next, |(generation, _)| *generation);
        tasks.spawn(SUPERVISOR_TASK, dirs.system_process(generation)?.supervise());
        for previous in dirs.generations()?.into_iter().filter(|previous| *previous != generation) {
            // A daemon that died may have left others. The one that was found serves until the next one does.
            if running.as_ref().is_none_or(|(running, _)| *running != previous) {
                tasks.spawn(RETIRE_TASK, view.retire(dirs.socket(previous), previous));
            }
            tasks.spawn(RETIRE_TASK, dirs.clone().remove_after_exit(previous));
        }
        let controller = DataPlaneController {
            view: view.clone(),
            setup,
            dirs: dirs.clone(),
            generation,
            tasks: tasks.clone(),
        };
        let into_connection = |running: (u32, ControlConnection)| running.1;
        tasks.spawn(
            CONTROL_TASK,
            controller.run(adopted.map(into_connection), running.map(into_connection)),
        );
        if let Some(old_address) = previous.filter(|old_address| old_address.port() != port) {
            // Who moves the gateway may move it back at once.
            let _ = timeout(PORT_RELEASE_TIMEOUT, wait_for_free_port(old_address)).await;
        }
        Ok(Self { view, port, dirs, tasks })
    }

    /// The gateway's port.
    pub fn port(&self) -> u16 {
        self.port
    }

    pub fn view(&self) -> &Arc<DataPlaneView> {
        &self.view
    }

    /// Waits for one that begins while instances run, since it needs our store for that. Without it nobody could
    /// reach them once we have ended.
    pub async fn wait_until_serving(&self) {
        // What can't be known is left as it is.
        if offline::is_any_running(&self.dirs.data_dir).unwrap_or(true) {
            let _ = timeout(SERVING_TIMEOUT, self.view.wait_until_serving()).await;
        }
    }

    /// Lets go of the data plane. It goes on as long as instances run, which nobody could reach
    /// otherwise.
    pub async fn detach(self) -> Result<()> {
        let _ = self.tasks.shutdown(TASK_SHUTDOWN_TIMEOUT).await;
        if offline::is_any_running(&self.dirs.data_dir)? {
            return Ok(());
        }
        self.view.close();
        self.dirs.stop_all().await
    }
}

impl GenerationDirs {
    fn new(data_dir: &DataDir) -> Result<Self> {
        let directory = data_dir.path().join("proxy");
        let mut builder = fs::DirBuilder::new();
        builder.recursive(true).mode(0o700).create(&directory)?;
        Ok(Self { data_dir: data_dir.path().to_owned(), directory })
    }

    /// Those that there are, oldest first.
    fn generations(&self) -> io::Result<Vec<u32>> {
        let mut generations = Vec::new();
        for entry in fs::read_dir(&self.directory)? {
            generations
                .extend(entry?.file_name().to_str().and_then(|name| name.parse::<u32>().ok()));
        }
        generations.sort_unstable();
        Ok(generations)
    }

    fn socket(&self, generation: u32) -> PathBuf {
        self.directory.join(generation.to_string()).join("control.sock")
    }

    fn system_process(&self, generation: u32) -> Result<SystemProcess> {
        let text = |path: &Path| {
            path.to_str().map(str::to_owned).context("the data directory's name is no text")
        };
        let mut args = vec!["--data-dir".into(), text(&self.data_dir)?];
        args.extend(["proxy".into(), "--control".into(), text(&self.socket(generation))?]);
        let directory = self.directory.join(generation.to_string());
        Ok(SystemProcess::new("proxy", directory, args).main_process_only())
    }

    /// The newest data plane that serves, and its number. One that was never begun ends as soon as it is left.
    async fn adopt_newest(&self, view: &DataPlaneView) -> Result<Option<(u32, ControlConnection)>> {
        for generation in self.generations()?.into_iter().rev() {
            let adopted = timeout(ADOPT_TIMEOUT, async {
                let mut connection =
                    ControlConnection::connect(&self.socket(generation), generation).await?;
                if !connection.is_serving() {
                    return Err(io::ErrorKind::NotConnected.into());
                }
                connection.adopt(view).await?;
                io::Result::Ok(connection)
            });
            if let Ok(Ok(connection)) = adopted.await {
                return Ok(Some((generation, connection)));
            }
        }
        Ok(None)
    }

    /// Waits for the end of one that has nothing more to accept, and removes its directory.
    async fn remove_after_exit(self, number: u32) {
        let cleared = async {
            let process = self.system_process(number)?;
            process.wait().await;
            process.stop().await?;
            fs::remove_dir_all(self.directory.join(number.to_string())).map_err(anyhow::Error::from)
        };
        if let Err(error) = cleared.await {
            tracing::warn!(number, "a data plane of before can't be removed: {error:#}");
        }
    }

    async fn stop_all(&self) -> Result<()> {
        for generation in self.generations()? {
            self.system_process(generation)?.stop().await?;
            fs::remove_dir_all(self.directory.join(generation.to_string()))?;
        }
        Ok(())
    }
}

/// The store's newest revision of what Synod keeps for itself.
async fn revision(store: &dyn Store) -> Result<Revision> {
    let mut request = RangeRequest::new(SYNOD, KeyRange::key("apps/"));
    request.keys_only = true;
    Ok(store.range(request, Consistency::Linearizable).await?.revision)
}

/// Ends the data plane that a daemon has left, unless instances run that it serves.
pub async fn stop_orphaned(data_dir: &DataDir) -> Result<()> {
    let dirs = GenerationDirs::new(data_dir)?;
    if offline::is_any_running(&dirs.data_dir)? { Ok(()) } else { dirs.stop_all().await }
}

/// The processes of the data planes that there are, oldest first.
pub fn processes(data_dir: &DataDir) -> Result<Vec<Process>> {
    let dirs = GenerationDirs::new(data_dir)?;
    let mut processes = Vec::new();
    for generation in dirs.generations()? {
        processes.extend(dirs.system_process(generation)?.process()?);
    }
    Ok(processes)
}

/// Steers whichever process the data plane is.
struct DataPlaneController {
    view: Arc<DataPlaneView>,
    setup: DataPlaneSetup,
    dirs: GenerationDirs,
    generation: u32,
    tasks: Tasks,
}

impl DataPlaneController {
    /// Steers `current`, or the next one as soon as it serves. Until then `before` has the connections.
    async fn run(
        self,
        mut current: Option<ControlConnection>,
        mut previous: Option<ControlConnection>,
    ) {
        let (mut failures, mut deadline) = (0, Instant::now() + START_TIMEOUT);
        loop {
            let fallback_deadline = previous.is_none().then_some(deadline);
            let next = self.ensure_serving(&mut current, fallback_deadline);
            let next = tokio::select! {
                biased;
                () = self.tasks.cancelled() => return,
                () = wait_for_exit(&mut previous, &self.view) => {
                    // It may have been told a part of something.
                    current = None;
                    continue;
                }
                next = next => next,
            };
            let started = Instant::now();
            let result = match next.and(current.take().ok_or(io::ErrorKind::NotConnected.into())) {
                Ok(mut connection) => {
                    if let Some(previous) = previous.take() {
                        let view = self.view.clone();
                        self.tasks.spawn(RETIRE_TASK, async move { previous.retire(&view).await });
                    }
                    tokio::select! {
                        biased;
                        () = self.tasks.cancelled() => return,
                        result = connection.monitor(&self.view) => result,
                    }
                }
                Err(error) => Err(error),
            };
            let Err(error) = result;
            tracing::warn!(%error, "the data plane is gone; connections wait for the next one");
            failures = if started.elapsed() > HEALTHY_UPTIME { 0 } else { failures + 1 };
            let grace_period =
                if failures < FAILURES_MAX { RESTART_TIMEOUT } else { Duration::ZERO };
            deadline = Instant::now() + grace_period;
        }
    }

    /// Completes when `current` serves; without one it is the next that comes.
    async fn ensure_serving(
        &self,
        current: &mut Option<ControlConnection>,
        deadline: Option<Instant>,
    ) -> io::Result<()> {
        let connection = match current {
            Some(current) => current,
            None => current.insert(self.connect(deadline).await),
        };
        if connection.setup() != Some(&self.setup) {
            connection.start(self.setup.clone(), &self.view).await?;
        }
        connection.send_daemon_listener(&self.view).await
    }

    /// Waits for it. From `give_up` on callers are told that it is not there.
    async fn connect(&self, deadline: Option<Instant>) -> ControlConnection {
        let mut delay = POLL_BACKOFF.min;
        let mut fallback = None;
        loop {
            if fallback.is_none() && deadline.is_some_and(|at| Instant::now() >= at) {
                let reason = format!(
                    "the process that moves requests does not run, and is started again and again; {} has its \
                     messages",
                    self.dirs.directory.join(self.generation.to_string()).join("logs").display()
                );
                fallback = self.view.start_fallback(&reason, &self.tasks).ok();
            }
            if let Ok(connection) =
                ControlConnection::connect(&self.dirs.socket(self.generation), self.generation)
                    .await
            {
                if let Some(fallback) = fallback {
                    let retired = timeout(FALLBACK_DRAIN_TIMEOUT, fallback.retire());
                    self.tasks.spawn(RETIRE_TASK, async { drop(retired.await) });
                }
                return connection;
            }
            sleep(delay).await;
            delay = POLL_BACKOFF.after(delay);
        }
    }
}

/// Completes when the one before has ended, which nobody has told it to; for ever when there is none.
async fn wait_for_exit(previous: &mut Option<ControlConnection>, view: &DataPlaneView) {
    match previous {
        Some(connection) => connection.wait_for_exit(view).await,
        None => pending().await,
    }
    *previous = None;
}

/// The gateway's port, and whether it is another one than that of the data plane which runs.
fn listen(data_dir: &DataDir, args: &DaemonOptions, view: &DataPlaneView) -> Result<(u16, bool)> {
    let current_port = view.gateway_address().map(|address| address.port());
    let choice = PortChoice::new(data_dir, args.gateway_port, current_port)?;
    let is_moved = current_port != Some(choice.port());
    if is_moved {
        view.set_gateway_listener(bind(&choice)?);
    }
    let port = view.gateway_address().context("the gateway does not listen")?.port();
    choice.save(data_dir, port);
    Ok((port, is_moved))
}

/// Completes when nobody listens there.
async fn wait_for_free_port(address: SocketAddr) {
    while TcpListener::bind(address).is_err() {
        sleep(POLL_BACKOFF.max).await;
    }
}

fn bind(choice: &PortChoice) -> Result<TcpListener> {
    let (name, address) = ("gateway".to_owned(), choice.address());
    let bound = TcpListener::bind(address);
    bound
        .map_err(|source| ProxyBindError { name, address, source })
        .context("the gateway could not start")
}

/// The store for the data plane, which is its client like any other.
async fn store_listener(
    path: &Path,
    store_handle: &StoreHandle,
    tasks: &Tasks,
) -> Result<FrontServer> {
    let front = synod_native::NativeFront::new(
        store_handle.store.clone(),
        store_handle.cluster.clone(),
        tasks,
    )
    .await?;
    Ok(FrontServer::new(
        "data-plane",
        [FrontListener::unix(path)?],
        &ConnectionLimit::new(CLIENTS_MAX),
        front,
    ))
}

/// Which build of the program this is.
fn executable_id() -> Result<String> {
    // The link still works after an upgrade has replaced the file.
    let file = fs::metadata("/proc/self/exe")?;
    Ok(format!("{}:{}:{}.{}", file.dev(), file.ino(), file.mtime(), file.mtime_nsec()))
}

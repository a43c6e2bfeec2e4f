//! Supervises the data plane, the process that owns the listeners and proxies requests.
//!
//! The data plane outlives the daemon while instances run, and the next daemon adopts it. If its
//! setup differs from the desired one, as after an upgrade, a new *generation* takes over the
//! listeners and the old one exits after its last connection. Each generation has its own numbered
//! directory.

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
    CallerKey, ControlConnection, DataPlaneSetup, DataPlaneView, ProxyBindError, PublicListeners,
    TrustedProxies,
};
use synod_serve::{ConnectionLimit, ConnectionMetrics, FrontListener, FrontServer};
use synod_store::{Consistency, KeyRange, RangeRequest, Revision, SYNOD, Store};
use synod_sys::process::Process;
use synod_task::{TaskKind, Tasks};
use tokio::time::{Instant, sleep, timeout};

use crate::gateway_credentials::CredentialSync;
use crate::gateway_port::PortChoice;
use crate::gateway_store::GatewayStore;
use crate::options::DaemonOptions;
use crate::store_handle::StoreHandle;
use crate::{app_server, node_store, pod_ports, public_settings, tunnel_ports};

const SUPERVISOR_TASK: TaskKind = TaskKind::transient("data-plane-keeper");
const CONTROL_TASK: TaskKind = TaskKind::long_running("data-plane").graceful();
const RETIRE_TASK: TaskKind = TaskKind::transient("data-plane-retired");

const DIRECTORY: &str = "proxy";
/// The variables that a confined data plane inherits.
const CONFINED_VARIABLES: &[&str] = &[
    "LD_LIBRARY_PATH",
    "LOCALDOMAIN",
    "RES_OPTIONS",
    "RUST_BACKTRACE",
    "SSL_CERT_FILE",
    "SYNOD_LOG",
];

/// The store socket's connection limit. Each retiring generation keeps one connection.
const CLIENTS_MAX: usize = 64;
/// The timeout for adopting a running data plane. It is long, because the gateway loses its port if
/// adoption fails.
const ADOPT_TIMEOUT: Duration = Duration::from_secs(10);
/// Polling for a starting data plane is fast at first, because startup waits for it.
const POLL_BACKOFF: Backoff = Backoff::from_millis(1, 50);
/// Clients wait this long for a data plane to start before they get an error.
const START_TIMEOUT: Duration = Duration::from_secs(30);
const RESTART_TIMEOUT: Duration = Duration::from_secs(5);
/// A data plane that exits sooner counts as a failed start. After `FAILURES_MAX` in a row, clients
/// get errors immediately.
const HEALTHY_UPTIME: Duration = Duration::from_secs(10);
const FAILURES_MAX: u32 = 3;
/// The time that the fallback server's connections get to finish once the data plane is up.
const FALLBACK_DRAIN_TIMEOUT: Duration = Duration::from_secs(2);
/// The longest that a starting data plane may delay the daemon's shutdown.
const SERVING_TIMEOUT: Duration = Duration::from_secs(5);
/// The longest wait for the gateway's old port to become free.
const PORT_RELEASE_TIMEOUT: Duration = Duration::from_secs(5);
const TASK_SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(1);

/// The ways in which other machines reach the gateway.
pub struct GatewayExposure {
    pub listeners: PublicListeners,
    pub trusted_proxies: TrustedProxies,
}

/// The daemon's handle to its data plane.
pub struct DataPlaneHandle {
    /// The store that the data plane reads, which is a cache in a cluster.
    pub(crate) store: Arc<dyn Store>,
    pub(crate) caller_key: CallerKey,
    view: Arc<DataPlaneView>,
    port: u16,
    public_listeners: Vec<String>,
    dirs: GenerationDirs,
    tasks: Tasks,
}

/// The directories of all generations.
#[derive(Clone, Debug)]
struct GenerationDirs {
    data_dir: PathBuf,
    directory: PathBuf,
    /// Whether a process that is started confines itself.
    is_confined: bool,
}

impl DataPlaneHandle {
    /// Adopts the running data plane or starts a new one. Connections queue until it serves.
    pub(crate) async fn start(
        data_dir: &DataDir,
        options: &DaemonOptions,
        adopted: &StoreHandle,
        exposure: &GatewayExposure,
        credentials: &Arc<CredentialSync>,
        metrics: &ConnectionMetrics,
        tasks: &Tasks,
    ) -> Result<Self> {
        let dirs = GenerationDirs::new(data_dir)?;
        let tasks = tasks.child();
        let store = node_store::open(adopted, &tasks).await?;
        let view = credentials.view().clone();
        let mut running = dirs.adopt_newest(&view).await?;
        app_server::bind(data_dir, &view)?;
        let previous = view.gateway_address();
        // These come first, so that the loopback listener's default port yields to them.
        let public_listeners =
            view.update_listeners(|sockets| public_settings::listen(&exposure.listeners, sockets))?;
        let (port, port_changed) = listen(data_dir, options, &view)?;
        public_settings::save(data_dir, options)?;

        let tunnel = adopted.peers.as_ref().map(|peers| {
            view.update_listeners(|it| tunnel_ports::listen(data_dir, peers.identity(), it))
        });
        let tunnel = tunnel.transpose()?;
        if let Some(peers) = adopted.peers.as_ref().filter(|_| options.kubernetes.is_some()) {
            view.update_listeners(|sockets| pod_ports::listen_internal(peers, sockets))?;
        }

        let is_confined = !public_listeners.is_empty() || tunnel.is_some();
        let dirs = GenerationDirs { is_confined, ..dirs };
        let store_socket = store_socket(data_dir);
        self::store_listener(&store_socket, &store, adopted, credentials, &tasks)
            .await?
            .start(metrics, &tasks);
        let caller_key = CallerKey::new(synod_netns::load_mesh_key(data_dir.path())?);
        let setup = DataPlaneSetup {
            program: executable_id()?,
            node: adopted.node.clone(),
            store: store_socket,
            cluster: adopted.cluster.status().await?.cluster.to_string(),
            trusted_proxies: exposure.trusted_proxies.to_string(),
            public_listeners: public_listeners.clone(),
            tunnel,
            caller_key: caller_key.clone(),
        };
        // After a restore from an older backup, the data plane would wait for a revision that the
        // store does not have, so replace it.
        let revision = revision(&*adopted.store).await?;
        let is_ahead = *view.routed().borrow() > revision;
        let is_reusable = |running: &(u32, ControlConnection)| {
            !port_changed && !is_ahead && running.1.setup() == Some(&setup)
        };
        let adopted = running.take_if(|running| is_reusable(running));
        let next = dirs.generations()?.last().map_or(1, |newest| newest + 1);
        let generation = adopted.as_ref().map_or(next, |(generation, _)| *generation);
        tasks.spawn(SUPERVISOR_TASK, dirs.system_process(generation)?.supervise());
        for previous in dirs.generations()?.into_iter().filter(|previous| *previous != generation) {
            // Retire generations left by a crashed daemon. The running one serves until its
            // replacement is ready.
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
            // Wait for the old port, since the user may move the gateway back immediately.
            let _ = timeout(PORT_RELEASE_TIMEOUT, wait_for_free_port(old_address)).await;
        }
        Ok(Self { store, caller_key, view, port, public_listeners, dirs, tasks })
    }

    /// Returns the gateway's port.
    pub fn port(&self) -> u16 {
        self.port
    }

    /// Returns the URLs of the public listeners, with their bound ports.
    pub fn public_listeners(&self) -> &[String] {
        &self.public_listeners
    }

    pub fn view(&self) -> &Arc<DataPlaneView> {
        &self.view
    }

    /// Waits for the data plane to serve if instances are running. It needs this daemon's store to
    /// start, and without it the instances would be unreachable after the daemon exits.
    pub async fn wait_until_serving(&self) {
        // On error, assume that instances are running.
        if offline::is_any_running(&self.dirs.data_dir).unwrap_or(true) {
            let _ = timeout(SERVING_TIMEOUT, self.view.wait_until_serving()).await;
        }
    }

    /// Stops supervising the data plane, and stops the process unless running instances need it.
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
        let directory = data_dir.path().join(DIRECTORY);
        let mut builder = fs::DirBuilder::new();
        builder.recursive(true).mode(0o700).create(&directory)?;
        Ok(Self { data_dir: data_dir.path().to_owned(), directory, is_confined: false })
    }

    /// Returns the existing generations, oldest first.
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
            path.to_str().map(str::to_owned).context("the data directory's path is not valid UTF-8")
        };
        let mut arguments = vec!["--data-dir".into(), text(&self.data_dir)?];
        arguments.extend(["proxy".into(), "--control".into(), text(&self.socket(generation))?]);
        let directory = self.directory.join(generation.to_string());
        arguments.extend(self.is_confined.then(|| "--confine".into()));
        let process = SystemProcess::new("proxy", directory, arguments).main_process_only();
        Ok(if self.is_confined { process.inherit_only(CONFINED_VARIABLES) } else { process })
    }

    /// Adopts the newest generation that is serving. One that was never set up exits when its
    /// control connection closes.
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

    /// Waits for a retired generation to exit, then removes its directory.
    async fn remove_after_exit(self, number: u32) {
        let cleared = async {
            let process = self.system_process(number)?;
            process.wait().await;
            process.stop().await?;
            fs::remove_dir_all(self.directory.join(number.to_string())).map_err(anyhow::Error::from)
        };
        if let Err(error) = cleared.await {
            tracing::warn!(number, "failed to remove an old data plane: {error:#}");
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

/// Returns the current revision of Synod's internal keyspace.
async fn revision(store: &dyn Store) -> Result<Revision> {
    let mut request = RangeRequest::new(SYNOD, KeyRange::key("apps/"));
    request.keys_only = true;
    Ok(store.range(request, Consistency::Linearizable).await?.revision)
}

/// Stops the data plane that a previous daemon left, unless instances are running.
pub async fn stop_orphaned(data_dir: &DataDir) -> Result<()> {
    let dirs = GenerationDirs::new(data_dir)?;
    if offline::is_any_running(&dirs.data_dir)? { Ok(()) } else { dirs.stop_all().await }
}

/// Returns the processes of all generations, oldest first.
pub fn processes(data_dir: &DataDir) -> Result<Vec<Process>> {
    let dirs = GenerationDirs::new(data_dir)?;
    let mut processes = Vec::new();
    for generation in dirs.generations()? {
        processes.extend(dirs.system_process(generation)?.process()?);
    }
    Ok(processes)
}

/// Keeps a control connection to the data plane across restarts of its process.
struct DataPlaneController {
    view: Arc<DataPlaneView>,
    setup: DataPlaneSetup,
    dirs: GenerationDirs,
    generation: u32,
    tasks: Tasks,
}

impl DataPlaneController {
    /// Controls `current`, or the next process once it serves. Until then, `previous` handles the
    /// traffic.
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
                    // The cancelled future may have sent a partial message, so reconnect.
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

    /// Connects if `current` is `None`, and waits until the data plane serves.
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
        match synod_netns::bind_mesh_socket(&self.dirs.data_dir) {
            Ok(socket) => connection.send_mesh_listener(&socket).await?,
            Err(error) => tracing::warn!(%error, "meshed instances cannot reach a new data plane"),
        }
        connection.send_daemon_listener(&self.view).await
    }

    /// Retries until the data plane accepts a connection. After `deadline`, a fallback server
    /// returns errors to clients.
    async fn connect(&self, deadline: Option<Instant>) -> ControlConnection {
        let mut delay = POLL_BACKOFF.min;
        let mut fallback = None;
        loop {
            if fallback.is_none() && deadline.is_some_and(|at| Instant::now() >= at) {
                let reason = format!(
                    "the gateway process is not running and keeps restarting; see its logs in {}",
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

/// Waits for the previous generation to exit unexpectedly. Never completes if there is none.
async fn wait_for_exit(previous: &mut Option<ControlConnection>, view: &DataPlaneView) {
    match previous {
        Some(connection) => connection.wait_for_exit(view).await,
        None => pending().await,
    }
    *previous = None;
}

/// Binds the gateway's port if needed. Returns the port, and whether it differs from the running
/// data plane's.
fn listen(
    data_dir: &DataDir,
    options: &DaemonOptions,
    view: &DataPlaneView,
) -> Result<(u16, bool)> {
    let current_port = view.gateway_address().map(|address| address.port());
    let choice = PortChoice::new(data_dir, options.gateway_port, current_port)?;
    let port_changed = current_port != Some(choice.port());
    if port_changed {
        view.set_gateway_listener(bind(&choice)?);
    }
    let port = view.gateway_address().context("the gateway is not listening")?.port();
    choice.save(data_dir, port);
    Ok((port, port_changed))
}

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

pub(crate) fn store_socket(data_dir: &DataDir) -> PathBuf {
    data_dir.path().join(DIRECTORY).join("store.sock")
}

/// Serves the store to the data plane.
async fn store_listener(
    path: &Path,
    store: &Arc<dyn Store>,
    store_handle: &StoreHandle,
    credentials: &Arc<CredentialSync>,
    tasks: &Tasks,
) -> Result<FrontServer> {
    let fixed_status = match store_handle.peers {
        Some(_) => Some(store_handle.cluster.status().await?),
        None => None,
    };
    let store = Arc::new(GatewayStore {
        store: store.clone(),
        cluster: store_handle.cluster.clone(),
        fixed_status,
        node: store_handle.node.clone(),
        credentials: credentials.clone(),
        tasks: tasks.clone(),
    });
    let front = synod_native::NativeFront::new(store.clone(), store, tasks).await?;
    Ok(FrontServer::new(
        "data-plane",
        [FrontListener::unix(path)?],
        &ConnectionLimit::new(CLIENTS_MAX),
        front,
    ))
}

/// Returns an id that changes when the executable is replaced.
fn executable_id() -> Result<String> {
    // The link still works after an upgrade has replaced the file.
    let file = fs::metadata("/proc/self/exe")?;
    Ok(format!("{}:{}:{}.{}", file.dev(), file.ino(), file.mtime(), file.mtime_nsec()))
}

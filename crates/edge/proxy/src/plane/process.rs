//! The data plane's side of the control protocol.

use std::collections::BTreeMap;
use std::fs;
use std::future::pending;
use std::io;
use std::net::{Ipv4Addr, SocketAddr, TcpListener};
use std::os::fd::AsFd;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use synod_base::Backoff;
use synod_remote::RemoteStore;
use synod_store::{BoxFuture, Error as StoreError, Revision};
use synod_sys::socket::ShortPath;
use synod_task::Tasks;
use thiserror::Error as ThisError;
use tokio::net::{UnixListener, UnixStream};
use tokio::sync::{mpsc, watch};
use tokio::time::{Instant, Interval, MissedTickBehavior, interval, sleep, timeout};

use super::channel::{ControlReceiver, ControlSender, split};
use super::credential_feed::CredentialFeed;
use super::message::{DataPlaneSetup, ToDaemon, ToPlane};
use crate::{
    FailedConnection, Gateway, GatewayOptions, GatewayStartError, InheritedListeners, NodeTunnels,
    OnFailedConnection, RejectedObject, RolloutReport,
};

/// The initial interval between checks whether a disconnected daemon has died. The OS may be slow
/// to release its resources.
const DAEMON_POLL_MIN: Duration = Duration::from_millis(20);
const DAEMON_POLL_MAX: Duration = Duration::from_secs(1);
/// The delay between attempts to restart the daemon.
const RESTART_BACKOFF: Backoff = Backoff::from_millis(5_000, 60_000);
/// Maximum delay between attempts to reach the next daemon's store. Routes are stale until one
/// succeeds.
const STORE_RETRY_MAX: Duration = Duration::from_millis(500);
/// The interval between checks that the data directory still exists.
const IDLE_POLL_INTERVAL: Duration = Duration::from_secs(10);
/// Maximum time that an unstarted data plane waits for a running daemon, which may be using another
/// one.
const UNUSED_TIMEOUT: Duration = Duration::from_secs(30);
/// The interval between traffic reports. Each is split into small messages, because long ones are
/// slow to read.
const TRAFFIC_REPORT_INTERVAL: Duration = Duration::from_secs(1);
const SERVICES_PER_MESSAGE: usize = 100;
const SPANS_PER_MESSAGE: usize = 20;
/// Capacity of the queue of connection failures. Further failures are dropped, and reported when
/// they recur.
const FAILURE_QUEUE_SIZE: usize = 64;

/// An error that stops the data plane.
#[derive(Debug, ThisError)]
pub enum DataPlaneError {
    #[error("failed to communicate with the daemon")]
    ControlSocket(#[from] io::Error),
    #[error(transparent)]
    Start(#[from] GatewayStartError),
    #[error("failed to connect to the store")]
    Store(#[from] StoreError),
    #[error(transparent)]
    TunnelCredentials(#[from] synod_crypto::Error),
}

/// The state of a daemon that is not connected.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum DaemonLiveness {
    /// The daemon died and should be restarted.
    Died,
    /// The daemon exited cleanly, or another supervisor restarts it.
    Stopped,
    /// A daemon is starting or stopping, or the OS has not released its resources yet.
    Running,
}

/// Restarts the daemon after it dies.
pub trait DaemonRestarter: Sync {
    /// Returns the state of the disconnected daemon.
    fn liveness(&self) -> DaemonLiveness;

    /// Starts the next daemon.
    fn restart(&self);

    /// Returns whether any running service is reached through the data plane.
    fn is_needed(&self) -> bool;
}

/// A data plane's listening socket.
pub struct ControlSocket {
    path: PathBuf,
    id: (u64, u64),
    listener: std::os::unix::net::UnixListener,
}

impl ControlSocket {
    /// Replaces the socket at `path`. This needs no runtime.
    ///
    /// # Errors
    /// Fails if the socket cannot be created.
    pub fn bind(path: &Path) -> io::Result<Self> {
        match fs::remove_file(path) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
            _ => {}
        }
        let listener = std::os::unix::net::UnixListener::bind(ShortPath::new(path)?.path())?;
        listener.set_nonblocking(true)?;
        Ok(Self { path: path.to_owned(), id: file_id(&fs::metadata(path)?), listener })
    }
}

/// A data plane, either serving or waiting for its daemon.
pub struct DataPlane {
    socket: PathBuf,
    /// The device and inode of `socket` when this process created it.
    socket_id: (u64, u64),
    listener: UnixListener,
    confinement_error: Option<String>,
    tasks: Tasks,
    /// The parent of the task that receives credentials.
    feed_tasks: Tasks,
    serving: Option<RunningGateway>,
    /// Whether a successor has taken over. A retired data plane still reports its progress to later
    /// daemons.
    is_retired: bool,
    /// The daemon's own listener, kept for the next daemon.
    daemon_listener: Mutex<Option<TcpListener>>,
    failure_channel: (mpsc::Sender<ToDaemon>, mpsc::Receiver<ToDaemon>),
}

struct RunningGateway {
    setup: DataPlaneSetup,
    gateway: Arc<Gateway>,
}

impl DataPlane {
    /// Binds the control socket, which must be in a private directory. Tasks are spawned under
    /// `tasks`.
    ///
    /// # Errors
    /// Fails if the socket cannot be created.
    pub fn new(socket: &Path, tasks: Tasks) -> io::Result<Self> {
        Self::with_socket(ControlSocket::bind(socket)?, None, tasks)
    }

    /// Like [`new`](Self::new), for a process that confined itself after it bound the socket. Each
    /// daemon is told of `confinement_error`.
    ///
    /// # Errors
    /// Fails if the socket cannot be registered with the runtime.
    pub fn with_socket(
        socket: ControlSocket,
        confinement_error: Option<String>,
        tasks: Tasks,
    ) -> io::Result<Self> {
        let failures = mpsc::channel(FAILURE_QUEUE_SIZE);
        Ok(Self {
            socket: socket.path,
            socket_id: socket.id,
            listener: UnixListener::from_std(socket.listener)?,
            confinement_error,
            feed_tasks: tasks.child(),
            tasks,
            serving: None,
            is_retired: false,
            daemon_listener: Mutex::default(),
            failure_channel: failures,
        })
    }

    /// Serves successive daemons, and restarts any that dies. Returns when this data plane is
    /// retired and its last connection has closed, or when there is no daemon and no service needs
    /// it.
    ///
    /// # Errors
    /// Fails if the gateway cannot start or the control socket fails.
    pub fn run<'a>(
        &'a mut self,
        restarter: &'a dyn DaemonRestarter,
    ) -> BoxFuture<'a, Result<(), DataPlaneError>> {
        Box::pin(async move {
            loop {
                let daemon = tokio::select! {
                    biased;
                    () = drain_gateway(self.serving.as_ref().filter(|_| self.is_retired)) => None,
                    daemon = self.next_daemon(restarter) => daemon,
                };
                let Some(daemon) = daemon else { return Ok(()) };
                let (sender, mut receiver) = split(daemon);
                if self.serve(&sender, &mut receiver).await? {
                    return Ok(());
                }
            }
        })
    }

    /// Gives in-flight requests `deadline` to finish.
    pub async fn shutdown(&self, deadline: Duration) {
        if let Some(serving) = &self.serving {
            serving.gateway.shutdown(deadline).await;
        }
    }

    /// Waits for a daemon to connect. Returns `None` if none is expected.
    async fn next_daemon(&self, restarter: &dyn DaemonRestarter) -> Option<UnixStream> {
        let since = Instant::now();
        let (mut delay, mut delay_max) = (DAEMON_POLL_MIN, DAEMON_POLL_MAX);
        loop {
            match timeout(delay, self.listener.accept()).await {
                Ok(Ok((stream, _))) => return Some(stream),
                Ok(Err(error)) => {
                    tracing::warn!(%error, "failed to accept the daemon's connection");
                    sleep(delay).await;
                }
                Err(_) => {}
            }
            if !self.is_socket_valid() {
                return None;
            }
            let is_first_restart = delay_max == DAEMON_POLL_MAX;
            delay = match restarter.liveness() {
                _ if self.is_retired => IDLE_POLL_INTERVAL,
                DaemonLiveness::Running
                    if self.serving.is_some() || since.elapsed() < UNUSED_TIMEOUT =>
                {
                    Backoff::new(DAEMON_POLL_MIN, delay_max).after(delay)
                }
                DaemonLiveness::Died if is_first_restart || restarter.is_needed() => {
                    restarter.restart();
                    delay_max = RESTART_BACKOFF.max;
                    RESTART_BACKOFF.after(delay)
                }
                DaemonLiveness::Stopped if self.serving.is_some() && restarter.is_needed() => {
                    if delay == IDLE_POLL_INTERVAL {
                        // No daemon is about to start, so make connections to it fail fast.
                        self.daemon_listener.lock().take();
                    }
                    IDLE_POLL_INTERVAL
                }
                DaemonLiveness::Died | DaemonLiveness::Stopped | DaemonLiveness::Running => {
                    return None;
                }
            };
        }
    }

    /// Returns `false` if the socket is gone, and with it the data directory, or if another data
    /// plane replaced the socket before this one started serving. Two may be spawned at once when a
    /// daemon dies.
    fn is_socket_valid(&self) -> bool {
        match fs::metadata(&self.socket) {
            Ok(metadata) => self.serving.is_some() || file_id(&metadata) == self.socket_id,
            // Without its capabilities, root cannot search other users' directories.
            Err(error) => error.kind() == io::ErrorKind::PermissionDenied,
        }
    }

    /// Handles one daemon's commands and sends it updates. Returns `false` when the daemon
    /// disconnects, or `true` when this data plane is retired and has no connections left.
    async fn serve(
        &mut self,
        sender: &ControlSender,
        receiver: &mut ControlReceiver,
    ) -> Result<bool, DataPlaneError> {
        let setup = self.serving.as_ref().map(|serving| serving.setup.clone());
        let hello = ToDaemon::Hello {
            setup,
            is_retired: self.is_retired,
            can_observe: true,
            takes_credentials: true,
            confinement_error: self.confinement_error.clone(),
        };
        let daemon_listener =
            self.daemon_listener.lock().as_ref().map(TcpListener::try_clone).transpose()?;
        let mut is_connected = sender.send(&hello, None).await.is_ok();
        if let Some(daemon_listener) = daemon_listener {
            is_connected = is_connected
                && sender
                    .send(&ToDaemon::DaemonListener, Some(daemon_listener.as_fd()))
                    .await
                    .is_ok();
        }
        let mut inherited = InheritedListeners::new();
        let mut reporter =
            self.serving.as_ref().map(|serving| GatewayReporter::new(&serving.gateway));
        let (mut traffic_ticks, mut first_feed) = (None, None);
        loop {
            if let (Some(reporter), Some(serving)) = (&mut reporter, &self.serving)
                && reporter.send(sender, &serving.gateway).await.is_err()
            {
                is_connected = false;
            }
            if !is_connected {
                return Ok(false);
            }
            let command = tokio::select! {
                biased;
                () = drain_gateway(self.serving.as_ref().filter(|_| self.is_retired)) => {
                    if let (true, Some(serving)) = (traffic_ticks.is_some(), &self.serving) {
                        // The final report is best effort.
                        let _ = send_traffic(sender, &serving.gateway).await;
                    }
                    return Ok(true);
                }
                command = receiver.receive() => command,
                () = tick(&mut traffic_ticks) => {
                    if let Some(serving) = &self.serving {
                        is_connected = send_traffic(sender, &serving.gateway).await.is_ok();
                    }
                    continue;
                }
                () = wait_for_change(&mut reporter) => continue,
                Some(failed) = self.failure_channel.1.recv() => {
                    is_connected = sender.send(&failed, None).await.is_ok();
                    continue;
                }
            };
            match command {
                Ok(Some(ToPlane::Credentials)) => {
                    let feed = CredentialFeed::new(receiver.take_descriptor()?)?;
                    // The previous daemon's feed may still hold an older value.
                    std::mem::replace(&mut self.feed_tasks, self.tasks.child()).cancel();
                    match &self.serving {
                        Some(serving) => feed.spawn(serving.gateway.clone(), &self.feed_tasks),
                        None => first_feed = Some(feed),
                    }
                }
                Ok(Some(ToPlane::KeepDaemonListener)) => {
                    *self.daemon_listener.lock() = Some(receiver.take_descriptor()?.into());
                }
                Ok(Some(ToPlane::Listener { name })) => {
                    inherited.insert(name, TcpListener::from(receiver.take_descriptor()?));
                }
                Ok(Some(ToPlane::MeshListener)) => {
                    let socket = receiver.take_descriptor()?.into();
                    if let Some(serving) = &self.serving {
                        serving.gateway.accept_shims(socket)?;
                    }
                }
                Ok(Some(ToPlane::Start(setup))) => {
                    let Some(feed) = first_feed.take() else { return Ok(false) };
                    let start = self.start_gateway(setup, std::mem::take(&mut inherited), feed);
                    let serving = tokio::select! {
                        serving = start => serving?,
                        () = respond_to_pings(sender, receiver) => return Ok(false),
                    };
                    let Some(serving) = serving else { return Ok(false) };
                    reporter = Some(GatewayReporter::new(&serving.gateway));
                    self.serving = Some(serving);
                }
                Ok(Some(ToPlane::Observe)) => {
                    let mut ticks = interval(TRAFFIC_REPORT_INTERVAL);
                    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
                    traffic_ticks = Some(ticks);
                }
                Ok(Some(ToPlane::Ping)) => {
                    is_connected = sender.send(&ToDaemon::Pong, None).await.is_ok();
                }
                Ok(Some(ToPlane::Retire)) if self.serving.is_none() => return Ok(true),
                Ok(Some(ToPlane::Retire)) => {
                    self.is_retired = true;
                    // The successor keeps the daemon's listener now.
                    self.daemon_listener.lock().take();
                }
                Ok(None) => return Ok(false),
                Err(error) => return Err(error.into()),
            }
        }
    }

    /// Returns `None` if the daemon exits before it has sent the credentials.
    async fn start_gateway(
        &self,
        setup: DataPlaneSetup,
        inherited: InheritedListeners,
        mut feed: CredentialFeed,
    ) -> Result<Option<RunningGateway>, DataPlaneError> {
        let Ok(credentials) = feed.receive().await else { return Ok(None) };
        let address = format!("unix:{}", setup.store.display());
        let mut store = synod_remote::RemoteOptions::new([address]);
        store.tasks = self.tasks.child();
        store.backoff_max = STORE_RETRY_MAX;
        let store = Arc::new(RemoteStore::connect(store).await?);
        let any_port = SocketAddr::from((Ipv4Addr::LOCALHOST, 0));
        let mut options = GatewayOptions::new(&*setup.node, any_port);
        options.proxy.trusted_proxies = setup.trusted_proxies.parse().unwrap_or_default();
        options.proxy.public_listeners =
            setup.public_listeners.join(",").parse().unwrap_or_default();
        options.proxy.credentials = credentials;
        options.proxy.caller_key = setup.caller_key.clone();
        if let Some(tunnel) = &setup.tunnel {
            options.proxy.tunnels = Some(Arc::new(NodeTunnels::new(tunnel, self.tasks.child())?));
        }
        let failure_tx = self.failure_channel.0.clone();
        let on_failure = move |failure: FailedConnection<'_>| {
            // A dropped report is harmless, because a failing instance is reported again.
            let _ = failure_tx.try_send(ToDaemon::Failed {
                service: failure.service.to_owned(),
                instance: failure.instance.to_owned(),
                address: failure.address,
            });
        };
        options.proxy.on_failed_connection = Some(OnFailedConnection::new(on_failure));
        let gateway =
            Gateway::start_with_listeners(store, options, inherited, self.tasks.child()).await?;
        let gateway = Arc::new(gateway);
        feed.confirm().await;
        feed.spawn(gateway.clone(), &self.feed_tasks);
        Ok(Some(RunningGateway { setup, gateway }))
    }
}

/// Returns the device and inode, which identify a file while it is open.
fn file_id(file: &fs::Metadata) -> (u64, u64) {
    (file.dev(), file.ino())
}

/// Responds to pings for as long as the daemon waits for the gateway to start.
async fn respond_to_pings(sender: &ControlSender, receiver: &mut ControlReceiver) {
    while let Ok(Some(ToPlane::Ping)) = receiver.receive().await {
        if sender.send(&ToDaemon::Pong, None).await.is_err() {
            return;
        }
    }
}

/// Retires the gateway and waits for its last connection to close. Never completes for `None`.
async fn drain_gateway(serving: Option<&RunningGateway>) {
    match serving {
        Some(serving) => serving.gateway.retire().await,
        None => pending().await,
    }
}

/// Waits until the next traffic report is due. Never completes if reports are disabled.
async fn tick(traffic_ticks: &mut Option<Interval>) {
    let Some(ticks) = traffic_ticks else { return pending().await };
    ticks.tick().await;
}

/// Sends the traffic since the last report, if any.
async fn send_traffic(sender: &ControlSender, gateway: &Gateway) -> io::Result<()> {
    if let Some(stats) = gateway.tunnel_stats() {
        sender.send(&ToDaemon::Tunnels(stats), None).await?;
    }
    for batch in gateway.take_mesh_edges().chunks(SERVICES_PER_MESSAGE) {
        sender.send(&ToDaemon::MeshEdges(batch.to_vec()), None).await?;
    }
    let (services, spans) = gateway.take_traffic();
    for batch in services.chunks(SERVICES_PER_MESSAGE) {
        let message =
            ToDaemon::Traffic { services: batch.to_vec(), spans: Vec::new(), rollouts: Vec::new() };
        sender.send(&message, None).await?;
    }
    for batch in spans.chunks(SPANS_PER_MESSAGE) {
        let message =
            ToDaemon::Traffic { services: Vec::new(), spans: batch.to_vec(), rollouts: Vec::new() };
        sender.send(&message, None).await?;
    }
    let RolloutReport { samples: rollouts, spans } = gateway.take_rollout_report();
    if !rollouts.is_empty() {
        sender.send(&ToDaemon::Traffic { services: Vec::new(), spans, rollouts }, None).await?;
    }
    Ok(())
}

/// Sends changes in the gateway's state to the daemon.
struct GatewayReporter {
    routed: watch::Receiver<Revision>,
    applied: watch::Receiver<Revision>,
    rejected: watch::Receiver<Vec<RejectedObject>>,
    listeners: watch::Receiver<BTreeMap<String, SocketAddr>>,
    sent_listeners: BTreeMap<String, SocketAddr>,
    has_sent_started: bool,
}

impl GatewayReporter {
    fn new(gateway: &Gateway) -> Self {
        let mut reporter = Self {
            routed: gateway.routed(),
            applied: gateway.applied(),
            rejected: gateway.rejected(),
            listeners: gateway.listeners(),
            sent_listeners: BTreeMap::new(),
            has_sent_started: false,
        };
        reporter.routed.mark_changed();
        reporter.rejected.mark_changed();
        reporter.listeners.mark_changed();
        reporter
    }

    /// Sends the changes since the last call.
    async fn send(&mut self, sender: &ControlSender, gateway: &Gateway) -> io::Result<()> {
        if has_changed(&self.listeners) {
            let listeners = self.listeners.borrow_and_update().clone();
            for name in self.sent_listeners.keys().filter(|name| !listeners.contains_key(*name)) {
                sender.send(&ToDaemon::Closed { name: name.clone() }, None).await?;
            }
            for name in listeners
                .keys()
                .filter(|name| self.sent_listeners.get(*name) != listeners.get(*name))
            {
                // One copy at a time, since there may be few descriptors left.
                let Some(socket) = gateway.socket(name)? else { continue };
                let speaks_http = gateway.is_http(name);
                let listener = ToDaemon::Listener { name: name.clone(), speaks_http };
                sender.send(&listener, Some(socket.as_fd())).await?;
            }
            self.sent_listeners = listeners;
        }
        if has_changed(&self.routed) || has_changed(&self.applied) {
            let routed = self.routed.borrow_and_update().get();
            let applied = self.applied.borrow_and_update().get();
            sender.send(&ToDaemon::Progress { routed, applied }, None).await?;
        }
        if !std::mem::replace(&mut self.has_sent_started, true) {
            sender.send(&ToDaemon::Started, None).await?;
        }
        if has_changed(&self.rejected) {
            let rejected = self.rejected.borrow_and_update().clone();
            sender.send(&ToDaemon::Rejected(rejected), None).await?;
        }
        Ok(())
    }
}

fn has_changed<T>(receiver: &watch::Receiver<T>) -> bool {
    receiver.has_changed().unwrap_or(false)
}

/// Waits until there is a change to report.
async fn wait_for_change(reporter: &mut Option<GatewayReporter>) {
    let Some(reporter) = reporter else { return pending().await };
    // Mark the value as changed again, because it has not been sent yet.
    let is_alive = tokio::select! {
        changed = reporter.routed.changed() => changed.map(|()| reporter.routed.mark_changed()),
        changed = reporter.applied.changed() => changed.map(|()| reporter.applied.mark_changed()),
        changed = reporter.rejected.changed() => changed.map(|()| reporter.rejected.mark_changed()),
        changed = reporter.listeners.changed() => changed.map(|()| reporter.listeners.mark_changed()),
    };
    if is_alive.is_err() {
        // The gateway has stopped, and the process is about to exit.
        pending::<()>().await;
    }
}

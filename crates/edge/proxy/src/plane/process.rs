//! The side that serves.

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
use super::message::{DataPlaneSetup, ToDaemon, ToPlane};
use crate::{
    FailedConnection, Gateway, GatewayOptions, GatewayStartError, InheritedListeners,
    OnFailedConnection, RejectedObject,
};

/// How often to look whether a daemon that has gone is dead: the system may take long to free what it had.
const DAEMON_POLL_MIN: Duration = Duration::from_millis(20);
const DAEMON_POLL_MAX: Duration = Duration::from_secs(1);
/// How long one that was started is waited for before the next one is.
const RESTART_BACKOFF: Backoff = Backoff::from_millis(5_000, 60_000);
/// How often to look for the store of the next daemon. What changes is routed only from then on.
const STORE_RETRY_MAX: Duration = Duration::from_millis(500);
/// How often to look whether the data directory is still there.
const IDLE_POLL_INTERVAL: Duration = Duration::from_secs(10);
/// How long one that has never served waits while there is a daemon, which may have another one.
const UNUSED_TIMEOUT: Duration = Duration::from_secs(30);
/// How often a daemon is told what was served, and how much of it by one message: what is longer is slow to read.
const TRAFFIC_REPORT_INTERVAL: Duration = Duration::from_secs(1);
const SERVICES_PER_MESSAGE: usize = 100;
const SPANS_PER_MESSAGE: usize = 20;
/// How many failed connections wait to be told; of more it is enough to hear later.
const FAILURE_QUEUE_SIZE: usize = 64;

/// Why a data plane ended that was not asked to.
#[derive(Debug, ThisError)]
pub enum DataPlaneError {
    /// Its socket can't be used.
    #[error("the daemon can't be heard")]
    ControlSocket(#[from] io::Error),
    /// It can't serve.
    #[error(transparent)]
    Start(#[from] GatewayStartError),
    /// The store is not there.
    #[error("the store can't be reached")]
    Store(#[from] StoreError),
}

/// What is known of a daemon that is not connected.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DaemonLiveness {
    /// It died, and another one is to follow.
    Died,
    /// It ended as it should, or somebody else starts the next one.
    Stopped,
    /// There is one: it begins or ends, or the system has yet to free what it had.
    Running,
}

/// Starts daemons in the place of those that died.
pub trait DaemonRestarter: Sync {
    /// Why there is no daemon now.
    fn liveness(&self) -> DaemonLiveness;

    /// Starts the next daemon.
    fn restart(&self);

    /// Whether anything runs that is reached through the data plane.
    fn is_needed(&self) -> bool;
}

/// A data plane that waits for its daemon, or serves.
pub struct DataPlane {
    socket: PathBuf,
    /// The device and inode of `socket` as this one made it.
    socket_id: (u64, u64),
    listener: UnixListener,
    tasks: Tasks,
    serving: Option<RunningGateway>,
    /// Whether another one serves now. Later daemons are still told how far this one is.
    is_retired: bool,
    /// The daemon's own listener, for the next one.
    daemon_listener: Mutex<Option<TcpListener>>,
    failures: (mpsc::Sender<ToDaemon>, mpsc::Receiver<ToDaemon>),
}

struct RunningGateway {
    setup: DataPlaneSetup,
    gateway: Gateway,
}

impl DataPlane {
    /// Waits for a daemon at `socket`, in a directory that is private. Works below `tasks`.
    ///
    /// # Errors
    /// When the socket can't be made.
    pub fn new(socket: &Path, tasks: Tasks) -> io::Result<Self> {
        match fs::remove_file(socket) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
            _ => {}
        }
        let listener = UnixListener::bind(ShortPath::new(socket)?.path())?;
        let failures = mpsc::channel(FAILURE_QUEUE_SIZE);
        Ok(Self {
            socket: socket.to_owned(),
            socket_id: file_id(&fs::metadata(socket)?),
            listener,
            tasks,
            serving: None,
            is_retired: false,
            daemon_listener: Mutex::default(),
            failures,
        })
    }

    /// Serves one daemon after the other, until another data plane has taken over and the last connection
    /// has ended, or there is neither a daemon nor anything that it is needed for. When a daemon dies it has the
    /// next one started.
    ///
    /// # Errors
    /// When it can't serve.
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

    /// Lets requests be answered until `deadline` is over.
    pub async fn shutdown(&self, deadline: Duration) {
        if let Some(serving) = &self.serving {
            serving.gateway.shutdown(deadline).await;
        }
    }

    /// The next daemon; `None` when none is to be expected.
    async fn next_daemon(&self, restarter: &dyn DaemonRestarter) -> Option<UnixStream> {
        let since = Instant::now();
        let (mut delay, mut delay_max) = (DAEMON_POLL_MIN, DAEMON_POLL_MAX);
        loop {
            match timeout(delay, self.listener.accept()).await {
                Ok(Ok((stream, _))) => return Some(stream),
                Ok(Err(error)) => {
                    tracing::warn!(%error, "the daemon can't be heard");
                    sleep(delay).await;
                }
                Err(_) => {}
            }
            if !self.is_socket_valid() {
                return None;
            }
            let is_first = delay_max == DAEMON_POLL_MAX;
            delay = match restarter.liveness() {
                _ if self.is_retired => IDLE_POLL_INTERVAL,
                DaemonLiveness::Running
                    if self.serving.is_some() || since.elapsed() < UNUSED_TIMEOUT =>
                {
                    Backoff::new(DAEMON_POLL_MIN, delay_max).after(delay)
                }
                DaemonLiveness::Died if is_first || restarter.is_needed() => {
                    restarter.restart();
                    delay_max = RESTART_BACKOFF.max;
                    RESTART_BACKOFF.after(delay)
                }
                DaemonLiveness::Stopped if self.serving.is_some() && restarter.is_needed() => {
                    if delay == IDLE_POLL_INTERVAL {
                        // Whoever connects hears at once that no daemon is about to come.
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

    /// Where the socket is gone, so is the data directory. Where it is another's, two were started at once when a
    /// daemon died, and one that does not serve yet is not missed.
    fn is_socket_valid(&self) -> bool {
        fs::metadata(&self.socket)
            .is_ok_and(|metadata| self.serving.is_some() || file_id(&metadata) == self.socket_id)
    }

    /// Does what the daemon says, and tells it what there is to tell. Returns once that is gone: whether this data
    /// plane is replaced, and no connection is left.
    async fn serve(
        &mut self,
        sender: &ControlSender,
        receiver: &mut ControlReceiver,
    ) -> Result<bool, DataPlaneError> {
        let setup = self.serving.as_ref().map(|serving| serving.setup.clone());
        let hello = ToDaemon::Hello { setup, is_retired: self.is_retired, can_observe: true };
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
        let mut traffic_ticks = None;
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
                        // Whoever is gone meanwhile misses little.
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
                Some(failed) = self.failures.1.recv() => {
                    is_connected = sender.send(&failed, None).await.is_ok();
                    continue;
                }
            };
            match command {
                Ok(Some(ToPlane::KeepDaemonListener)) => {
                    *self.daemon_listener.lock() = Some(receiver.take_descriptor()?.into());
                }
                Ok(Some(ToPlane::Listener { name })) => {
                    inherited.insert(name, TcpListener::from(receiver.take_descriptor()?));
                }
                Ok(Some(ToPlane::Start(setup))) => {
                    let start = self.start_gateway(setup, std::mem::take(&mut inherited));
                    let serving = tokio::select! {
                        serving = start => serving?,
                        () = respond_to_pings(sender, receiver) => return Ok(false),
                    };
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
                    // This is the other one's affair.
                    self.daemon_listener.lock().take();
                }
                Ok(None) => return Ok(false),
                Err(error) => return Err(error.into()),
            }
        }
    }

    async fn start_gateway(
        &self,
        setup: DataPlaneSetup,
        inherited: InheritedListeners,
    ) -> Result<RunningGateway, DataPlaneError> {
        let address = format!("unix:{}", setup.store.display());
        let mut store = synod_remote::RemoteOptions::new([address]);
        store.tasks = self.tasks.child();
        store.backoff_max = STORE_RETRY_MAX;
        let store = Arc::new(RemoteStore::connect(store).await?);
        let any_port = SocketAddr::from((Ipv4Addr::LOCALHOST, 0));
        let mut options = GatewayOptions::new(&*setup.node, any_port);
        options.proxy.trusted_proxies = setup.trusted_proxies.parse().unwrap_or_default();
        let failed = self.failures.0.clone();
        let on_failure = move |failure: FailedConnection<'_>| {
            // Who fails goes on failing, and is told of again.
            let _ = failed.try_send(ToDaemon::Failed {
                service: failure.service.to_owned(),
                instance: failure.instance.to_owned(),
                address: failure.address,
            });
        };
        options.proxy.on_failed_connection = Some(OnFailedConnection::new(on_failure));
        let gateway =
            Gateway::start_with_listeners(store, options, inherited, self.tasks.child()).await?;
        Ok(RunningGateway { setup, gateway })
    }
}

/// What tells a file from others for as long as it is open.
fn file_id(file: &fs::Metadata) -> (u64, u64) {
    (file.dev(), file.ino())
}

/// Says that it is there for as long as the daemon waits for it to begin.
async fn respond_to_pings(sender: &ControlSender, receiver: &mut ControlReceiver) {
    while let Ok(Some(ToPlane::Ping)) = receiver.receive().await {
        if sender.send(&ToDaemon::Pong, None).await.is_err() {
            return;
        }
    }
}

/// Completes when one that accepts no more has no connection left.
async fn drain_gateway(serving: Option<&RunningGateway>) {
    match serving {
        Some(serving) => serving.gateway.retire().await,
        None => pending().await,
    }
}

/// Completes when it is time again; never when nobody wants to know.
async fn tick(traffic_ticks: &mut Option<Interval>) {
    let Some(ticks) = traffic_ticks else { return pending().await };
    ticks.tick().await;
}

/// Tells what was served since the last time, if anything was.
async fn send_traffic(sender: &ControlSender, gateway: &Gateway) -> io::Result<()> {
    let (services, spans) = gateway.take_traffic();
    for batch in services.chunks(SERVICES_PER_MESSAGE) {
        let message = ToDaemon::Traffic { services: batch.to_vec(), spans: Vec::new() };
        sender.send(&message, None).await?;
    }
    for batch in spans.chunks(SPANS_PER_MESSAGE) {
        let message = ToDaemon::Traffic { services: Vec::new(), spans: batch.to_vec() };
        sender.send(&message, None).await?;
    }
    Ok(())
}

/// What a daemon was told of the gateway, which is the same as long as nothing changes.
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

    /// Sends what is new.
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

/// Completes when there is something to tell.
async fn wait_for_change(reporter: &mut Option<GatewayReporter>) {
    let Some(reporter) = reporter else { return pending().await };
    // What has changed has yet to be sent.
    let is_alive = tokio::select! {
        changed = reporter.routed.changed() => changed.map(|()| reporter.routed.mark_changed()),
        changed = reporter.applied.changed() => changed.map(|()| reporter.applied.mark_changed()),
        changed = reporter.rejected.changed() => changed.map(|()| reporter.rejected.mark_changed()),
        changed = reporter.listeners.changed() => changed.map(|()| reporter.listeners.mark_changed()),
    };
    if is_alive.is_err() {
        // The gateway has ended; the process is about to.
        pending::<()>().await;
    }
}

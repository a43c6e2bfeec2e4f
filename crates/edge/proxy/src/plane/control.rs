//! The daemon's side of the control protocol.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::future::Future;
use std::io;
use std::net::{SocketAddr, TcpListener};
use std::os::fd::AsFd;
use std::os::unix::net::UnixListener;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use parking_lot::Mutex;
use synod_mesh::{EdgeLog, MeshEdge};
use synod_rollout::{StepId, StepSample};
use synod_store::{BoxFuture, Revision};
use synod_sys::clock::now_us;
use synod_task::Tasks;
use tokio::sync::watch;
use tokio::time::sleep;

use super::channel::{ControlReceiver, ControlSender, connect};
use super::credential_feed::CredentialPublisher;
use super::fallback::FallbackProxy;
use super::hang_detector::HangDetector;
use super::message::{DataPlaneSetup, ToDaemon, ToPlane};
use super::recent_traffic::RecentTraffic;
use crate::downstream::GATEWAY;
use crate::{
    FailedConnection, InheritedListeners, OnFailedConnection, RejectedObject, RequestSpan,
    RolloutSamples, RouteStats, TrafficTotals, TunnelStats,
};

const PING_INTERVAL: Duration = Duration::from_secs(2);
/// The number of consecutive idle polls after which a data plane counts as hung.
const HANG_POLLS: u32 = 3;
/// Replaces [`HANG_POLLS`] until the data plane has sent `Hello`. It is higher, because a data
/// plane with too many connections pauses before it accepts the daemon's.
const HANG_POLLS_BEFORE_HELLO: u32 = 7;

/// The number of service and route entries at which all totals are reset. Entries of removed apps
/// remain until then.
const TRAFFIC_ENTRIES_MAX: usize = 10_000;

/// The sum of the traffic reports received so far.
struct TrafficHistory {
    /// By service and route.
    services: BTreeMap<(String, String), RouteStats>,
    /// The time of the last non-empty report.
    updated_at: SystemTime,
    recent: RecentTraffic,
}

/// A callback that receives request spans.
type OnSpans = Box<dyn Fn(Vec<RequestSpan>) + Send + Sync>;

/// The daemon's view of its data plane, which persists across data plane processes.
pub struct DataPlaneView {
    routed: watch::Sender<Revision>,
    applied: watch::Sender<Revision>,
    /// The applied revision of each data plane that may still have requests, by its number.
    applied_by_plane: Mutex<BTreeMap<u32, Revision>>,
    rejected: Mutex<Vec<RejectedObject>>,
    /// Copies of the listeners, so that connections wait in the backlog while no data plane
    /// accepts.
    listeners: Mutex<InheritedListeners>,
    /// The names of the listeners that do not use HTTP.
    tcp_listeners: Mutex<BTreeSet<String>>,
    /// The daemon's own listener, of which the data plane keeps a copy.
    daemon_listener: Mutex<Option<TcpListener>>,
    on_failed_connection: OnFailedConnection,
    traffic: Mutex<TrafficHistory>,
    tunnels: Mutex<Vec<TunnelStats>>,
    mesh_edges: Mutex<EdgeLog>,
    rollouts: Mutex<RolloutSamples>,
    on_spans: OnSpans,
    /// Whether a data plane is accepting on the listeners.
    is_serving: watch::Sender<bool>,
    credentials: CredentialPublisher,
    confinement_error: Mutex<Option<String>>,
}

/// A connection to a data plane.
pub struct ControlConnection {
    plane_number: u32,
    sender: ControlSender,
    receiver: ControlReceiver,
    setup: Option<DataPlaneSetup>,
    is_retired: bool,
    /// Whether the data plane takes credentials, and has no feed from this daemon yet.
    needs_feed: bool,
    confinement_error: Option<String>,
}

impl DataPlaneView {
    #[must_use]
    pub fn new(on_failed_connection: OnFailedConnection) -> Self {
        Self {
            routed: watch::Sender::new(Revision::ZERO),
            applied: watch::Sender::new(Revision::ZERO),
            applied_by_plane: Mutex::default(),
            rejected: Mutex::default(),
            listeners: Mutex::default(),
            tcp_listeners: Mutex::default(),
            daemon_listener: Mutex::default(),
            on_failed_connection,
            traffic: Mutex::new(TrafficHistory {
                recent: RecentTraffic { since_us: now_us(), ..RecentTraffic::default() },
                services: BTreeMap::new(),
                updated_at: SystemTime::now(),
            }),
            tunnels: Mutex::default(),
            mesh_edges: Mutex::default(),
            rollouts: Mutex::default(),
            on_spans: Box::new(drop),
            is_serving: watch::Sender::new(false),
            credentials: CredentialPublisher::new(),
            confinement_error: Mutex::default(),
        }
    }

    /// Sets the callback for request spans. It must not block.
    #[must_use]
    pub fn with_spans(self, callback: impl Fn(Vec<RequestSpan>) + Send + Sync + 'static) -> Self {
        Self { on_spans: Box::new(callback), ..self }
    }

    #[must_use]
    pub fn credentials(&self) -> &CredentialPublisher {
        &self.credentials
    }

    /// Returns why the current data plane is not confined, if it should be.
    #[must_use]
    pub fn confinement_error(&self) -> Option<String> {
        self.confinement_error.lock().clone()
    }

    /// Returns the request statistics since this daemon started.
    #[must_use]
    pub fn traffic(&self) -> TrafficTotals {
        let traffic = self.traffic.lock();
        TrafficTotals {
            services: traffic.services.values().cloned().collect(),
            updated_at: traffic.updated_at,
        }
    }

    /// Returns the retained request statistics of `app` from `since_us` on.
    #[must_use]
    pub fn recent_traffic(&self, app: &str, since_us: u64) -> RecentTraffic {
        self.traffic.lock().recent.for_app(app, since_us)
    }

    /// Returns the current data plane's statistics for each node that it has called.
    #[must_use]
    pub fn tunnels(&self) -> Vec<TunnelStats> {
        self.tunnels.lock().clone()
    }

    /// Returns the calls in the mesh that this node has counted since this daemon started.
    #[must_use]
    pub fn mesh_edges(&self) -> Vec<MeshEdge> {
        self.mesh_edges.lock().edges().cloned().collect()
    }

    /// Returns the requests of recent rollout steps that this node has sent since this daemon started.
    #[must_use]
    pub fn rollout_samples(&self) -> BTreeMap<StepId, StepSample> {
        self.rollouts.lock().steps().cloned().collect()
    }

    fn record_traffic(&self, services: Vec<RouteStats>) {
        let mut totals = self.traffic.lock();
        if !services.is_empty() {
            totals.updated_at = SystemTime::now();
            totals.recent.record(now_us(), &services);
        }
        let by_route = &mut totals.services;
        for delta in services {
            let key = (delta.service.clone(), delta.route.clone());
            if by_route.len() >= TRAFFIC_ENTRIES_MAX && !by_route.contains_key(&key) {
                by_route.clear();
            }
            match by_route.entry(key) {
                Entry::Occupied(mut entry) => entry.get_mut().add(&delta),
                Entry::Vacant(entry) => drop(entry.insert(delta)),
            }
        }
    }

    pub async fn wait_until_serving(&self) {
        // This cannot fail, because `self` owns the sender.
        let _ = self.is_serving.subscribe().wait_for(|is_serving| *is_serving).await;
    }

    /// See [`Gateway::routed`](crate::Gateway::routed).
    #[must_use]
    pub fn routed(&self) -> watch::Receiver<Revision> {
        self.routed.subscribe()
    }

    /// See [`Gateway::applied`](crate::Gateway::applied).
    #[must_use]
    pub fn applied(&self) -> watch::Receiver<Revision> {
        self.applied.subscribe()
    }

    /// Returns the objects that could not be applied.
    #[must_use]
    pub fn rejected(&self) -> Vec<RejectedObject> {
        self.rejected.lock().clone()
    }

    /// Returns the address of the loopback listener, if there is one.
    #[must_use]
    pub fn gateway_address(&self) -> Option<SocketAddr> {
        self.listeners.lock().get(GATEWAY).and_then(|socket| socket.local_addr().ok())
    }

    /// Sets the loopback listener for the next data plane.
    pub fn set_gateway_listener(&self, socket: TcpListener) {
        self.listeners.lock().insert(GATEWAY.to_owned(), socket);
    }

    /// Edits the listeners for the next data plane.
    pub fn update_listeners<T>(&self, update: impl FnOnce(&mut InheritedListeners) -> T) -> T {
        update(&mut self.listeners.lock())
    }

    /// Sets the daemon's own listener. The data plane keeps a copy, so that connections wait in its
    /// backlog while the daemon restarts.
    pub fn set_daemon_listener(&self, socket: TcpListener) {
        *self.daemon_listener.lock() = Some(socket);
    }

    /// Duplicates the daemon's own listener, if there is one.
    ///
    /// # Errors
    /// Fails if no file descriptor is available.
    pub fn daemon_listener(&self) -> io::Result<Option<TcpListener>> {
        self.daemon_listener.lock().as_ref().map(TcpListener::try_clone).transpose()
    }

    /// Duplicates the gateway's listeners.
    ///
    /// # Errors
    /// Fails if no file descriptor is available.
    pub fn listeners(&self) -> io::Result<InheritedListeners> {
        let listeners = self.listeners.lock();
        listeners.iter().map(|(name, socket)| Ok((name.clone(), socket.try_clone()?))).collect()
    }

    /// Starts a proxy that responds with `reason` in place of a data plane that fails to start.
    ///
    /// # Errors
    /// Fails if no file descriptor is available.
    pub fn start_fallback(&self, reason: &str, tasks: &Tasks) -> io::Result<FallbackProxy> {
        FallbackProxy::start(self.listeners()?, &self.tcp_listeners.lock(), reason, tasks)
    }

    /// Retires the data plane at `socket`, if any, like [`ControlConnection::retire`]. Withdrawals
    /// wait for it from this call on, even before the future is polled.
    pub fn retire(
        self: &Arc<Self>,
        socket: PathBuf,
        plane_number: u32,
    ) -> impl Future<Output = ()> + use<> {
        self.set_applied(plane_number, Some(Revision::ZERO));
        let view = Arc::clone(self);
        async move {
            match ControlConnection::connect(&socket, plane_number).await {
                Ok(control) => control.retire(&view).await,
                Err(_) => view.set_applied(plane_number, None),
            }
        }
    }

    /// Closes the listener copies. Pending connections are refused unless another process holds the
    /// listeners.
    pub fn close(&self) {
        self.listeners.lock().clear();
    }

    /// Records a data plane's applied revision, or `None` once it has exited. Publishes the
    /// minimum, because an endpoint is drained only when no data plane has requests for it.
    fn set_applied(&self, plane_number: u32, applied: Option<Revision>) {
        let mut progress = self.applied_by_plane.lock();
        match applied {
            Some(applied) => drop(progress.insert(plane_number, applied)),
            None => drop(progress.remove(&plane_number)),
        }
        if let Some(oldest) = progress.values().min() {
            self.applied.send_replace(*oldest);
        }
    }

    fn handle_message(
        &self,
        plane_number: u32,
        message: ToDaemon,
        receiver: &mut ControlReceiver,
    ) -> io::Result<()> {
        match message {
            ToDaemon::Started | ToDaemon::Hello { .. } | ToDaemon::Pong => {}
            ToDaemon::Closed { name } => drop(self.listeners.lock().remove(&name)),
            ToDaemon::Failed { service, instance, address } => {
                let (service, instance) = (&*service, &*instance);
                self.on_failed_connection.call(FailedConnection { service, instance, address });
            }
            ToDaemon::DaemonListener => {
                self.set_daemon_listener(receiver.take_descriptor()?.into());
            }
            ToDaemon::Listener { name, speaks_http } => {
                let socket = TcpListener::from(receiver.take_descriptor()?);
                let mut tcp = self.tcp_listeners.lock();
                match speaks_http {
                    true => drop(tcp.remove(&name)),
                    false => drop(tcp.insert(name.clone())),
                }
                self.listeners.lock().insert(name, socket);
            }
            ToDaemon::MeshEdges(edges) => {
                let mut log = self.mesh_edges.lock();
                edges.into_iter().for_each(|edge| log.add(edge));
            }
            ToDaemon::Progress { routed, applied } => {
                self.routed.send_replace(Revision::new(routed));
                self.set_applied(plane_number, Some(Revision::new(applied)));
            }
            ToDaemon::Rejected(rejected) => *self.rejected.lock() = rejected,
            ToDaemon::Tunnels(stats) => *self.tunnels.lock() = stats,
            ToDaemon::Traffic { services, spans, rollouts } => {
                self.record_traffic(services);
                if !spans.is_empty() {
                    (self.on_spans)(spans);
                }
                for (id, delta) in rollouts {
                    self.rollouts.lock().add(id, &delta);
                }
            }
        }
        Ok(())
    }
}

impl ControlConnection {
    /// Connects to the data plane at `socket` and reads its `Hello`. `plane_number` identifies the
    /// data plane. Kills it if it hangs.
    ///
    /// # Errors
    /// Fails if no data plane responds.
    pub async fn connect(socket: &Path, plane_number: u32) -> io::Result<Self> {
        let (sender, mut receiver) = connect(socket).await?;
        let detector = HangDetector::new(sender.peer_pid());
        let hello = tokio::select! {
            biased;
            hello = receiver.receive() => hello?,
            () = detector.wait_for_hang(HANG_POLLS_BEFORE_HELLO) => {
                detector.kill().await;
                return Err(io::ErrorKind::TimedOut.into());
            }
        };
        match hello {
            Some(ToDaemon::Hello {
                setup,
                is_retired,
                can_observe,
                takes_credentials,
                confinement_error,
            }) => {
                if can_observe {
                    sender.send(&ToPlane::Observe, None).await?;
                }
                Ok(Self {
                    plane_number,
                    sender,
                    receiver,
                    setup,
                    is_retired,
                    needs_feed: takes_credentials,
                    confinement_error,
                })
            }
            _ => Err(io::ErrorKind::UnexpectedEof.into()),
        }
    }

    /// Returns the data plane's setup, or `None` if it has not been started.
    #[must_use]
    pub fn setup(&self) -> Option<&DataPlaneSetup> {
        self.setup.as_ref()
    }

    /// Returns whether the data plane is started and not retired.
    #[must_use]
    pub fn is_serving(&self) -> bool {
        self.setup.is_some() && !self.is_retired
    }

    /// Starts the data plane with the listeners in `view`, and waits until it serves. Kills it if
    /// it hangs. It must be of the same build.
    ///
    /// # Errors
    /// Fails if the data plane exits first.
    pub async fn start(&mut self, setup: DataPlaneSetup, view: &DataPlaneView) -> io::Result<()> {
        let detector = HangDetector::new(self.sender.peer_pid());
        let listeners = view.listeners()?;
        self.open_feed(view).await?;
        let sent = async {
            for (name, socket) in listeners {
                self.sender.send(&ToPlane::Listener { name }, Some(socket.as_fd())).await?;
            }
            // Send this first, so that the listener survives if the daemon exits during the start.
            self.send_daemon_listener(view).await?;
            self.sender.send(&ToPlane::Start(setup.clone()), None).await
        };
        tokio::select! {
            biased;
            sent = sent => sent?,
            () = detector.wait_for_hang(HANG_POLLS) => return Err(kill_hung(&detector).await),
        }
        self.setup = Some(setup);
        tokio::select! {
            biased;
            result = receive_until_started(self.plane_number, &mut self.receiver, view) => result,
            () = detector.wait_for_hang(HANG_POLLS) => Err(kill_hung(&detector).await),
            result = ping_forever(&self.sender) => result,
        }
    }

    /// Sends a copy of the daemon's own listener to the data plane, which must be of the same
    /// build.
    ///
    /// # Errors
    /// Fails if the data plane has exited.
    pub async fn send_daemon_listener(&self, view: &DataPlaneView) -> io::Result<()> {
        match view.daemon_listener()? {
            Some(socket) => {
                self.sender.send(&ToPlane::KeepDaemonListener, Some(socket.as_fd())).await
            }
            None => Ok(()),
        }
    }

    /// Sends the socket for the shims of meshed instances to a serving data plane of the same build.
    ///
    /// # Errors
    /// Fails if the data plane has exited.
    pub async fn send_mesh_listener(&self, socket: &UnixListener) -> io::Result<()> {
        self.sender.send(&ToPlane::MeshListener, Some(socket.as_fd())).await
    }

    /// Receives the listeners of a running data plane. Closes all other copies, on which
    /// connections would wait forever.
    ///
    /// # Errors
    /// Fails if the data plane exits first.
    pub async fn adopt(&mut self, view: &DataPlaneView) -> io::Result<()> {
        self.open_feed(view).await?;
        receive_until_started(self.plane_number, &mut self.receiver, view).await
    }

    async fn open_feed(&mut self, view: &DataPlaneView) -> io::Result<()> {
        if !std::mem::take(&mut self.needs_feed) {
            return Ok(());
        }
        let feed = view.credentials.open_feed()?;
        self.sender.send(&ToPlane::Credentials, Some(feed.as_fd())).await
    }

    /// Updates `view` from the data plane's messages, and kills the data plane if it hangs. It must
    /// be of the same build.
    ///
    /// # Errors
    /// Fails when the data plane exits.
    pub fn monitor<'a>(
        &'a mut self,
        view: &'a DataPlaneView,
    ) -> BoxFuture<'a, io::Result<Infallible>> {
        Box::pin(async move {
            if let Some(error) = &self.confinement_error {
                tracing::warn!("{error}");
            }
            view.confinement_error.lock().clone_from(&self.confinement_error);
            let detector = HangDetector::new(self.sender.peer_pid());
            loop {
                tokio::select! {
                    biased;
                    result = self.handle_next(view) => result?,
                    () = sleep(PING_INTERVAL) => {
                        self.sender.send(&ToPlane::Ping, None).await?;
                        tokio::select! {
                            biased;
                            result = self.handle_next(view) => result?,
                            () = detector.wait_for_hang(HANG_POLLS) => drop(kill_hung(&detector).await),
                        }
                    }
                }
            }
        })
    }

    /// Updates `view` from the data plane's messages until it exits.
    pub fn wait_for_exit<'a>(&'a mut self, view: &'a DataPlaneView) -> BoxFuture<'a, ()> {
        Box::pin(async move { while self.handle_next(view).await.is_ok() {} })
    }

    /// Receives and applies one message.
    ///
    /// Cancel safety: no message is lost.
    async fn handle_next(&mut self, view: &DataPlaneView) -> io::Result<()> {
        match self.receiver.receive().await {
            Ok(Some(message)) => {
                view.handle_message(self.plane_number, message, &mut self.receiver)
            }
            result => {
                view.is_serving.send_replace(false);
                view.set_applied(self.plane_number, None);
                Err(result.err().unwrap_or_else(|| io::ErrorKind::UnexpectedEof.into()))
            }
        }
    }

    /// Notifies the data plane that a successor has taken over, and waits until it exits after its
    /// last connection.
    pub fn retire(mut self, view: &DataPlaneView) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            if let Err(error) = self.open_feed(view).await {
                tracing::warn!(%error, "failed to send credentials to a retiring data plane");
            }
            if self.sender.send(&ToPlane::Retire, None).await.is_ok() {
                while let Ok(Some(message)) = self.receiver.receive().await {
                    match message {
                        ToDaemon::Progress { applied, .. } => {
                            view.set_applied(self.plane_number, Some(Revision::new(applied)));
                        }
                        // The successor owns the listeners now.
                        ToDaemon::DaemonListener | ToDaemon::Listener { .. } => {
                            drop(self.receiver.take_descriptor());
                        }
                        traffic @ (ToDaemon::MeshEdges(_) | ToDaemon::Traffic { .. }) => {
                            let _ =
                                view.handle_message(self.plane_number, traffic, &mut self.receiver);
                        }
                        _ => {}
                    }
                }
            }
            view.set_applied(self.plane_number, None);
        })
    }
}

/// Applies a data plane's messages up to `Started`.
async fn receive_until_started(
    plane_number: u32,
    receiver: &mut ControlReceiver,
    view: &DataPlaneView,
) -> io::Result<()> {
    let mut listeners = BTreeSet::new();
    loop {
        match receiver.receive().await? {
            Some(ToDaemon::Started) => break,
            Some(message) => {
                if let ToDaemon::Listener { name, .. } = &message {
                    listeners.insert(name.clone());
                }
                view.handle_message(plane_number, message, receiver)?;
            }
            None => return Err(io::ErrorKind::UnexpectedEof.into()),
        }
    }
    view.listeners.lock().retain(|name, _| listeners.contains(name));
    view.is_serving.send_replace(true);
    Ok(())
}

/// Pings a data plane periodically. Otherwise one that waits for the store would be idle and look
/// hung.
async fn ping_forever(sender: &ControlSender) -> io::Result<()> {
    loop {
        sleep(PING_INTERVAL).await;
        sender.send(&ToPlane::Ping, None).await?;
    }
}

/// Kills a hung data plane and returns a timeout error.
async fn kill_hung(detector: &HangDetector) -> io::Error {
    tracing::warn!("the data plane is not responding; killing it");
    detector.kill().await;
    io::ErrorKind::TimedOut.into()
}

#[cfg(test)]
mod tests {
    use serde_json::json;
    use tokio::net::UnixStream;

    use super::*;
    use crate::plane::channel::split;

    #[tokio::test]
    async fn closes_listener_unused_by_next_data_plane() {
        let view = DataPlaneView::new(OnFailedConnection::new(|_| {}));
        let socket = TcpListener::bind("127.0.0.1:0").expect("bind listener");
        view.listeners.lock().insert("shop/service/gone/http".to_owned(), socket);
        let (ours, theirs) = UnixStream::pair().expect("create socket pair");
        let (plane, _theirs) = split(theirs);
        plane.send(&ToDaemon::Started, None).await.expect("send message");
        let (sender, receiver) = split(ours);
        let mut control = ControlConnection {
            plane_number: 1,
            sender,
            receiver,
            setup: None,
            is_retired: false,
            needs_feed: false,
            confinement_error: None,
        };
        control.adopt(&view).await.expect("adopt data plane");
        assert!(view.listeners().expect("duplicate listeners").is_empty());
    }

    #[tokio::test]
    async fn requests_traffic_if_supported_and_sums_it() {
        for can_observe in [false, true] {
            let dir = tempfile::tempdir().expect("create temp dir");
            let socket = dir.path().join("control.sock");
            let listener = tokio::net::UnixListener::bind(&socket).expect("bind control socket");
            let plane = async {
                let (sender, mut receiver) =
                    split(listener.accept().await.expect("accept daemon").0);
                let hello = match can_observe {
                    true => json!({"hello": {"setup": null, "can_observe": true}}),
                    // The format of earlier releases.
                    false => json!({"hello": {"setup": null, "is_retired": false}}),
                };
                sender.send(&hello, None).await.expect("send message");
                for status in [200, 503] {
                    let responses = BTreeMap::from([(status, 1)]);
                    let traffic = RouteStats {
                        service: "shop/web".into(),
                        responses,
                        ..RouteStats::default()
                    };
                    let traffic = ToDaemon::Traffic {
                        services: vec![traffic],
                        spans: vec![],
                        rollouts: vec![],
                    };
                    sender.send(&traffic, None).await.expect("send message");
                }
                let command = receiver.receive().await.expect("receive command");
                assert_eq!(command, can_observe.then_some(ToPlane::Observe));
            };
            let view = DataPlaneView::new(OnFailedConnection::new(|_| {}));
            let daemon = async {
                let mut control =
                    ControlConnection::connect(&socket, 1).await.expect("connect to data plane");
                for _ in 0..2 {
                    control.handle_next(&view).await.expect("receive traffic");
                }
            };
            tokio::join!(plane, daemon);
            let [traffic] = &*view.traffic().services else { panic!("expected one service") };
            assert_eq!(traffic.responses, BTreeMap::from([(200, 1), (503, 1)]));
        }
    }

    /// A fake data plane that sends `Hello` without a setup, and then stops itself.
    const HUNG_PLANE_SCRIPT: &str = r#"
import os, signal, socket, sys
listener = socket.socket(socket.AF_UNIX)
listener.bind(sys.argv[1])
listener.listen()
daemon, _ = listener.accept()
daemon.sendall(b'{"hello":{"setup":null}}\n')
os.kill(os.getpid(), signal.SIGSTOP)
"#;

    #[tokio::test]
    async fn kills_data_plane_that_hangs_during_start() {
        let dir = tempfile::tempdir().expect("create temp dir");
        let socket = dir.path().join("control.sock");
        let mut plane = tokio::process::Command::new("python3");
        let plane = plane.args(["-c", HUNG_PLANE_SCRIPT]).arg(&socket).kill_on_drop(true).spawn();
        let mut plane = plane.expect("spawn python3");
        let mut control = loop {
            match ControlConnection::connect(&socket, 1).await {
                Ok(control) => break control,
                Err(_) => tokio::task::yield_now().await,
            }
        };
        tokio::time::pause();
        let setup = DataPlaneSetup {
            program: String::new(),
            node: String::new(),
            store: socket,
            cluster: String::new(),
            trusted_proxies: String::new(),
            public_listeners: Vec::new(),
            tunnel: None,
            caller_key: crate::CallerKey::default(),
        };
        let view = DataPlaneView::new(OnFailedConnection::new(|_| {}));
        let error = control.start(setup, &view).await.expect_err("start should time out");
        assert_eq!(error.kind(), io::ErrorKind::TimedOut);
        assert!(!plane.wait().await.expect("wait for data plane").success());
    }

    #[tokio::test]
    async fn withdrawals_wait_for_retiring_data_plane() {
        let view = Arc::new(DataPlaneView::new(OnFailedConnection::new(|_| {})));
        let retired = view.retire("/nowhere/control.sock".into(), 1);
        view.set_applied(2, Some(Revision::new(9)));
        assert_eq!(*view.applied().borrow(), Revision::ZERO);
        // No data plane listens on that socket.
        retired.await;
        assert_eq!(*view.applied().borrow(), Revision::new(9));
    }
}

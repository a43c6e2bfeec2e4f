//! The proxy's listeners, configuration updates and shutdown.

use std::collections::BTreeMap;
use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::os::fd::{AsFd, OwnedFd};
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::time::Duration;

use arc_swap::ArcSwap;
use parking_lot::Mutex;
use synod_routing::{ListenerConfig, RoutingConfig};
use synod_task::{TaskKind, Tasks};
use thiserror::Error as ThisError;
use tokio::net::{TcpListener, UnixListener};

use crate::connection_limit::PublicConnectionLimit;
use crate::credentials::NOT_A_GATEWAY;
use crate::descriptors;
use crate::downstream::ListenerContext;
use crate::hold::HoldQueue;
use crate::pool::UpstreamPool;
use crate::proxy_state::ProxyState;
use crate::serve::serve;
use crate::shim_server::accept_shims;
use crate::snapshot::ConfigSnapshot;
use crate::spans::SpanRecorder;
use crate::tls::TlsTerminator;
use crate::traffic::TrafficCounters;
use crate::{
    GatewayCredentials, ListenerStats, NodeTunnels, ProxyOptions, PublicListener, RequestSpan,
    RolloutReport, RouteStats, TUNNEL_LISTENER, UPLINK_LISTENER, Withdrawal,
};

const ACCEPT_TASK: TaskKind = TaskKind::long_running("proxy-accept").graceful();
const CONNECTION_TASK: TaskKind = TaskKind::transient("proxy-connection").graceful();
const SHIM_ACCEPT_TASK: TaskKind = TaskKind::long_running("mesh-accept");
const SWEEP_TASK: TaskKind = TaskKind::long_running("proxy-sweep");
/// The time allowed for closing unused upstream connections at shutdown.
const UPSTREAM_SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(1);
/// The interval between sweeps for expired upstream connections.
const SWEEP_INTERVAL: Duration = Duration::from_secs(2);
/// The interval at which a retired proxy checks for remaining connections.
const RETIRE_POLL_INTERVAL: Duration = Duration::from_millis(250);
/// The delay after an accept error, such as running out of file descriptors.
const ACCEPT_BACKOFF: Duration = Duration::from_millis(50);

/// An HTTP and TCP reverse proxy.
///
/// Listeners are bound by name, and the configuration refers to them by the same name. A listener
/// that is missing from the configuration responds with 404. A listener is public if its name is
/// the URL of a [`PublicListener`].
pub struct Proxy {
    state: Arc<ProxyState>,
    listeners: Mutex<BTreeMap<String, BoundListener>>,
    /// The connection tasks of the listeners that [`Proxy::retire`] closed.
    retired: Mutex<BTreeMap<String, Tasks>>,
    apply_lock: Mutex<()>,
    /// The parent of each listener's connection tasks.
    tasks: Tasks,
    /// The parent of the accept loops, which may stop before the connections do.
    accept_tasks: Tasks,
    upstream_tasks: Tasks,
    /// The loop that accepts the connections of meshed instances.
    shim_tasks: Mutex<Option<Tasks>>,
}

struct BoundListener {
    socket: Arc<TcpListener>,
    address: SocketAddr,
    context: ListenerContext,
}

#[derive(Debug, ThisError)]
#[error("listener `{name}` cannot be bound to {address}; free the port or choose another")]
pub struct ProxyBindError {
    pub name: String,
    pub address: SocketAddr,
    #[source]
    pub source: io::Error,
}

impl Proxy {
    /// Binds `listeners` and starts serving. Tasks are spawned under `tasks`.
    ///
    /// # Errors
    /// Fails if any listener cannot be bound, and then closes the others.
    ///
    /// # Panics
    /// Panics outside a tokio runtime.
    pub fn start<'a>(
        listeners: impl IntoIterator<Item = (&'a str, SocketAddr)>,
        config: RoutingConfig,
        mut options: ProxyOptions,
        tasks: &Tasks,
    ) -> Result<Self, ProxyBindError> {
        let credentials = std::mem::take(&mut options.credentials);
        let tls = TlsTerminator::default();
        tls.set_certificates(&credentials.certificates);
        options.tunnels.iter().for_each(|tunnels| tunnels.set_identities(&credentials.mesh));
        let options = Arc::new(options);
        let upstream_tasks = tasks.child();
        let pool = UpstreamPool::new(options.clone(), upstream_tasks.clone());
        let rng_state = AtomicU64::new(options.seed.unwrap_or_else(random_seed));
        let (spans, traffic) = (SpanRecorder::default(), TrafficCounters::default());
        let snapshot = ArcSwap::from_pointee(ConfigSnapshot::new(
            config,
            credentials,
            None,
            &pool,
            &traffic,
            0,
        ));
        let hold = HoldQueue::new(&options);
        let state = Arc::new(ProxyState {
            tls,
            public_connections: PublicConnectionLimit::new(&options),
            snapshot,
            options,
            hold_queue: hold,
            mesh: Arc::default(),
            spans,
            traffic,
            pool,
            rng_state,
        });
        let this = Self {
            state,
            listeners: Mutex::default(),
            retired: Mutex::default(),
            apply_lock: Mutex::default(),
            tasks: tasks.child(),
            accept_tasks: tasks.child(),
            upstream_tasks,
            shim_tasks: Mutex::default(),
        };
        for (name, address) in listeners {
            if let Err(error) = this.listen(name, address) {
                this.cancel();
                return Err(error);
            }
        }
        this.spawn_sweep();
        Ok(this)
    }

    /// Swaps in `config` and withdraws the endpoints that it lacks. In-flight requests keep their
    /// configuration, unless they go on to pick a withdrawn endpoint.
    pub fn apply(&self, config: RoutingConfig) -> Withdrawal {
        // Serialize updates, because each withdraws endpoints of the previous one.
        let _guard = self.apply_lock.lock();
        self.swap(config, self.state.snapshot.load().credentials.clone())
    }

    /// Replaces the credentials for all later requests and handshakes.
    pub fn set_credentials(&self, credentials: Arc<GatewayCredentials>) {
        let _guard = self.apply_lock.lock();
        let current = self.state.snapshot.load_full();
        if current.credentials.certificates != credentials.certificates {
            self.state.tls.set_certificates(&credentials.certificates);
        }
        self.tunnels().iter().for_each(|tunnels| tunnels.set_identities(&credentials.mesh));
        if current.credentials != credentials {
            // The endpoints are the same, so nothing is withdrawn.
            drop(self.swap(current.config.clone(), credentials));
        }
    }

    /// Returns the full name and the error of each route whose policies did not compile.
    pub(crate) fn policy_errors(&self) -> Vec<(String, String)> {
        let snapshot = self.state.snapshot.load();
        let routes = snapshot.config.routes().iter();
        let served = routes.filter(|route| route.unavailable.as_deref() != Some(NOT_A_GATEWAY));
        let errors = served.filter_map(|route| {
            let chain = snapshot.routes.get(route.index).chain.as_ref()?;
            let error = chain.as_ref().map_or_else(Some, |chain| chain.auth_error())?;
            Some((route.full_name(), error.clone()))
        });
        errors.collect()
    }

    /// The caller holds `apply_lock`.
    fn swap(&self, config: RoutingConfig, credentials: Arc<GatewayCredentials>) -> Withdrawal {
        let initial_cursor = usize::try_from(self.state.random() >> 33).unwrap_or_default();
        let previous = self.state.snapshot.load_full();
        let ProxyState { pool, traffic, .. } = &*self.state;
        let snapshot = ConfigSnapshot::new(
            config,
            credentials,
            Some(&previous),
            pool,
            traffic,
            initial_cursor,
        );
        let snapshot = Arc::new(snapshot);
        // Swap before withdrawing, so that a rejected request finds the new configuration when it
        // retries.
        self.state.snapshot.store(snapshot.clone());
        self.state.hold_queue.notify_config_change(snapshot.generation);
        for cluster in snapshot.config.clusters() {
            for address in &cluster.draining {
                self.state.pool.mark_draining(address.clone(), cluster.protocol);
            }
        }
        Withdrawal::new(previous.removed_in(&snapshot), self.state.options.drain_timeout)
    }

    pub(crate) fn tunnels(&self) -> Option<&NodeTunnels> {
        self.state.options.tunnels.as_deref()
    }

    /// Returns the store revision of the current configuration.
    #[must_use]
    pub fn revision(&self) -> u64 {
        self.state.snapshot.load().config.revision()
    }

    /// Binds a listener and returns its actual address. First closes any listener of the same name.
    ///
    /// # Errors
    /// Fails if the address cannot be bound.
    ///
    /// # Panics
    /// Panics outside a tokio runtime.
    pub fn listen(&self, name: &str, address: SocketAddr) -> Result<SocketAddr, ProxyBindError> {
        self.close_listener(name);
        let bound = std::net::TcpListener::bind(address);
        bound.and_then(|socket| self.accept_on(name, socket)).map_err(|source| ProxyBindError {
            name: name.to_owned(),
            address,
            source,
        })
    }

    /// Like [`listen`](Self::listen), but with a listening socket, which other processes may share.
    ///
    /// # Errors
    /// Fails if the socket cannot be registered with the runtime.
    ///
    /// # Panics
    /// Panics outside a tokio runtime.
    pub fn accept_on(&self, name: &str, socket: std::net::TcpListener) -> io::Result<SocketAddr> {
        self.close_listener(name);
        socket.set_nonblocking(true)?;
        let socket = Arc::new(TcpListener::from_std(socket)?);
        let address = socket.local_addr()?;
        let context = ListenerContext {
            proxy: self.state.clone(),
            listener: config_name(name).into(),
            public: PublicListener::from_name(name, address),
            caller: None,
            counters: Arc::default(),
            tasks: self.tasks.child(),
            accept_tasks: self.accept_tasks.child(),
        };
        context.accept_tasks.spawn(ACCEPT_TASK, accept(socket.clone(), context.clone()));
        let bound = BoundListener { socket, address, context };
        self.listeners.lock().insert(name.to_owned(), bound);
        Ok(address)
    }

    /// Accepts the connections of meshed instances on `socket`, instead of on the previous one.
    pub(crate) fn accept_shims(
        self: &Arc<Self>,
        socket: std::os::unix::net::UnixListener,
    ) -> io::Result<()> {
        socket.set_nonblocking(true)?;
        let (socket, tasks) = (UnixListener::from_std(socket)?, self.accept_tasks.child());
        let proxy = Arc::downgrade(self);
        let accept = accept_shims(
            socket,
            self.state().clone(),
            move |port| proxy.upgrade()?.listener_on_loopback(port),
            self.accept_tasks.clone(),
            self.tasks.clone(),
        );
        tasks.spawn(SHIM_ACCEPT_TASK, accept);
        self.shim_tasks.lock().replace(tasks).iter().for_each(Tasks::cancel);
        Ok(())
    }

    /// Returns the listener that a local client reaches at a port of `127.0.0.1`.
    pub(crate) fn listener_on_loopback(&self, port: u16) -> Option<ListenerContext> {
        let listeners = self.listeners.lock();
        let bound = listeners.values().find(|BoundListener { address, .. }| {
            address.port() == port
                && (address.ip() == Ipv4Addr::LOCALHOST || address.ip().is_unspecified())
        });
        let context = bound.map(|bound| bound.context.clone());
        context.filter(|it| !matches!(&*it.listener, TUNNEL_LISTENER | UPLINK_LISTENER))
    }

    pub(crate) fn state(&self) -> &Arc<ProxyState> {
        &self.state
    }

    /// Closes a listener. Its connections close once their in-flight requests finish.
    pub fn close_listener(&self, name: &str) {
        if let Some(bound) = self.listeners.lock().remove(name) {
            bound.context.accept_tasks.cancel();
            bound.context.tasks.cancel();
        }
        if let Some(tasks) = self.retired.lock().remove(name) {
            tasks.cancel();
        }
    }

    /// Closes all listeners, makes clients reconnect after their next response, and waits without a
    /// timeout for the last connection to close.
    pub async fn retire(&self) {
        let listeners = std::mem::take(&mut *self.listeners.lock());
        self.retired
            .lock()
            .extend(listeners.into_iter().map(|(name, bound)| (name, bound.context.tasks)));
        self.accept_tasks.cancel();
        while self.tasks.running().iter().any(|task| *task != SWEEP_TASK.name) {
            tokio::time::sleep(RETIRE_POLL_INTERVAL).await;
        }
    }

    /// Returns whether the listener is currently configured for HTTP.
    #[must_use]
    pub fn is_http(&self, name: &str) -> bool {
        let snapshot = self.state.snapshot.load();
        matches!(snapshot.config.listener(&config_name(name)), Some(ListenerConfig::Http(_)))
    }

    /// Duplicates a listener's socket, for passing to another process.
    ///
    /// # Errors
    /// Fails if no file descriptor is available.
    pub fn socket(&self, name: &str) -> io::Result<Option<OwnedFd>> {
        let listeners = self.listeners.lock();
        listeners.get(name).map(|bound| bound.socket.as_fd().try_clone_to_owned()).transpose()
    }

    #[must_use]
    pub fn address(&self, name: &str) -> Option<SocketAddr> {
        self.listeners.lock().get(name).map(|bound| bound.address)
    }

    /// Returns each listener's address, by name.
    #[must_use]
    pub fn addresses(&self) -> BTreeMap<String, SocketAddr> {
        let listeners = self.listeners.lock();
        listeners.iter().map(|(name, bound)| (name.clone(), bound.address)).collect()
    }

    /// Returns each listener's statistics, by name.
    #[must_use]
    pub fn listener_stats(&self) -> BTreeMap<String, ListenerStats> {
        let listeners = self.listeners.lock();
        listeners
            .iter()
            .map(|(name, bound)| (name.clone(), bound.context.counters.stats()))
            .collect()
    }

    /// Returns and resets the request statistics of each service and route.
    #[must_use]
    pub fn take_route_stats(&self) -> Vec<RouteStats> {
        self.state.traffic.take()
    }

    /// Returns and resets the counts for the gates of rollouts.
    #[must_use]
    pub fn take_rollout_report(&self) -> RolloutReport {
        self.state.traffic.rollouts.take()
    }

    /// Takes the buffered request spans. A full buffer keeps only the newest.
    #[must_use]
    pub fn take_spans(&self) -> Vec<RequestSpan> {
        self.state.spans.take()
    }

    /// Stops accepting, gives in-flight requests `deadline` to finish, and closes the remaining
    /// connections.
    pub async fn shutdown(&self, deadline: Duration) {
        self.listeners.lock().clear();
        self.accept_tasks.cancel();
        // `Tasks` logs the tasks that it aborts.
        let _ = self.tasks.shutdown(deadline).await;
        let _ = self.upstream_tasks.shutdown(UPSTREAM_SHUTDOWN_TIMEOUT).await;
    }

    fn cancel(&self) {
        self.accept_tasks.cancel();
        self.tasks.cancel();
    }

    fn spawn_sweep(&self) {
        self.tasks.spawn(SWEEP_TASK, sweep(self.state.clone()));
    }
}

impl Drop for Proxy {
    fn drop(&mut self) {
        self.cancel();
    }
}

/// Returns the name by which the routing configuration refers to a listener.
pub(crate) fn config_name(listener: &str) -> String {
    PublicListener::parse(listener).map_or_else(|| listener.to_owned(), |it| it.config_name())
}

/// Returns a seed derived from the standard library's random hash keys.
fn random_seed() -> u64 {
    use std::hash::{BuildHasher, RandomState};
    RandomState::new().hash_one(0)
}

async fn sweep(state: Arc<ProxyState>) {
    let mut ticks = tokio::time::interval(SWEEP_INTERVAL);
    loop {
        ticks.tick().await;
        state.pool.sweep();
    }
}

async fn accept(socket: Arc<TcpListener>, context: ListenerContext) {
    loop {
        let accepted = tokio::select! {
            biased;
            () = context.accept_tasks.cancelled() => return,
            accepted = socket.accept() => accepted,
        };
        let accepted = match accepted {
            Ok((client, _)) => {
                descriptors::admit_client(client, context.accept_tasks.cancelled()).await
            }
            Err(error) => Err(error),
        };
        match accepted {
            Ok(client) => {
                context.tasks.spawn(CONNECTION_TASK, serve(context.clone(), client));
            }
            Err(error) => {
                tracing::warn!(listener = &*context.listener, %error, "failed to accept a connection");
                tokio::select! {
                    biased;
                    () = context.accept_tasks.cancelled() => return,
                    () = tokio::time::sleep(ACCEPT_BACKOFF) => {}
                }
            }
        }
    }
}

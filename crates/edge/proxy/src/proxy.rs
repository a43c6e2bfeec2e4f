//! The proxy itself: its listeners, its configuration, and its end.

use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::os::fd::{AsFd, OwnedFd};
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::time::Duration;

use arc_swap::ArcSwap;
use parking_lot::Mutex;
use synod_routing::{ListenerConfig, RoutingConfig};
use synod_task::{TaskKind, Tasks};
use thiserror::Error as ThisError;
use tokio::net::TcpListener;

use crate::descriptors;
use crate::downstream::ListenerContext;
use crate::hold::HoldQueue;
use crate::pool::UpstreamPool;
use crate::serve::serve;
use crate::shared::ProxyState;
use crate::snapshot::ConfigSnapshot;
use crate::spans::SpanRecorder;
use crate::traffic::TrafficCounters;
use crate::{ListenerCounters, ListenerStats, ProxyOptions, RequestSpan, RouteStats, Withdrawal};

const ACCEPT: TaskKind = TaskKind::long_running("proxy-accept").graceful();
const CONNECTION: TaskKind = TaskKind::transient("proxy-connection").graceful();
const SWEEP: TaskKind = TaskKind::long_running("proxy-sweep");
/// How long connections that nobody uses any more get to be closed.
const UPSTREAM_SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(1);
/// How often old connections to endpoints are looked for.
const SWEEP_INTERVAL: Duration = Duration::from_secs(2);
/// How often a proxy without listeners looks whether its last connection has ended.
const RETIRE_POLL_INTERVAL: Duration = Duration::from_millis(250);
/// How long a listener rests when no connection can be accepted, such as for want of descriptors.
const ACCEPT_BACKOFF: Duration = Duration::from_millis(50);

/// Listeners, what is done with what arrives there, and the connections behind.
///
/// A listener is bound by name; the configuration says by the same name what it does. What arrives
/// at a listener that the configuration does not know is answered with 404.
pub struct Proxy {
    shared: Arc<ProxyState>,
    listeners: Mutex<BTreeMap<String, BoundListener>>,
    apply_lock: Mutex<()>,
    /// Above the listeners, which are above their connections.
    tasks: Tasks,
    /// Above what accepts, which may end before the connections do.
    accept_tasks: Tasks,
    upstream_tasks: Tasks,
}

struct BoundListener {
    socket: Arc<TcpListener>,
    address: SocketAddr,
    counters: Arc<ListenerCounters>,
    tasks: Tasks,
    accept_tasks: Tasks,
}

/// Why a listener could not be bound.
#[derive(Debug, ThisError)]
#[error("listener `{name}` cannot be bound to {address}; free the port or choose another")]
pub struct ProxyBindError {
    pub name: String,
    pub address: SocketAddr,
    #[source]
    pub source: io::Error,
}

impl Proxy {
    /// A proxy with these listeners, at work when this returns. Its tasks run below `tasks`.
    ///
    /// # Errors
    /// When a listener cannot be bound. None is, then.
    ///
    /// # Panics
    /// Outside a tokio runtime.
    pub fn start<'a>(
        listeners: impl IntoIterator<Item = (&'a str, SocketAddr)>,
        config: RoutingConfig,
        options: ProxyOptions,
        tasks: &Tasks,
    ) -> Result<Self, ProxyBindError> {
        let options = Arc::new(options);
        let upstream_tasks = tasks.child();
        let pool = UpstreamPool::new(options.clone(), upstream_tasks.clone());
        let rng_state = AtomicU64::new(options.seed.unwrap_or_else(random_seed));
        let (spans, traffic) = (SpanRecorder::default(), TrafficCounters::default());
        let snapshot = ArcSwap::from_pointee(ConfigSnapshot::new(config, None, &pool, &traffic, 0));
        let hold = HoldQueue::new(&options);
        let shared =
            Arc::new(ProxyState { snapshot, options, hold, spans, traffic, pool, rng_state });
        let this = Self {
            shared,
            listeners: Mutex::default(),
            apply_lock: Mutex::default(),
            tasks: tasks.child(),
            accept_tasks: tasks.child(),
            upstream_tasks,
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

    /// Swaps in another configuration, and withdraws the endpoints that it does without. Requests
    /// that have begun keep the configuration they have, unless they still need an endpoint and
    /// meet a withdrawn one.
    pub fn apply(&self, config: RoutingConfig) -> Withdrawal {
        // One after the other: each withdraws what the one before it used.
        let _guard = self.apply_lock.lock();
        let initial_cursor = usize::try_from(self.shared.random() >> 33).unwrap_or_default();
        let previous = self.shared.snapshot.load_full();
        let ProxyState { pool, traffic, .. } = &*self.shared;
        let snapshot = ConfigSnapshot::new(config, Some(&previous), pool, traffic, initial_cursor);
        let snapshot = Arc::new(snapshot);
        // First swapped, then withdrawn: who is turned away finds a configuration without it.
        self.shared.snapshot.store(snapshot.clone());
        self.shared.hold.notify_config_change(snapshot.generation);
        for cluster in snapshot.config.clusters() {
            for &address in &cluster.draining {
                self.shared.pool.mark_draining(address, cluster.protocol);
            }
        }
        Withdrawal::new(previous.removed_in(&snapshot), self.shared.options.drain_timeout)
    }

    /// The revision of the state that the configuration in use was made from.
    #[must_use]
    pub fn revision(&self) -> u64 {
        self.shared.snapshot.load().config.revision()
    }

    /// Binds a listener and returns its address, in which a port 0 is replaced by the real one. A
    /// listener of the same name is closed first.
    ///
    /// # Errors
    /// When the address cannot be bound.
    ///
    /// # Panics
    /// Outside a tokio runtime.
    pub fn listen(&self, name: &str, address: SocketAddr) -> Result<SocketAddr, ProxyBindError> {
        self.close_listener(name);
        let bound = std::net::TcpListener::bind(address);
        bound.and_then(|socket| self.accept_on(name, socket)).map_err(|source| ProxyBindError {
            name: name.to_owned(),
            address,
            source,
        })
    }

    /// The same with a socket that listens already. Other processes may have it, too.
    ///
    /// # Errors
    /// When it can't be used.
    ///
    /// # Panics
    /// Outside a tokio runtime.
    pub fn accept_on(&self, name: &str, socket: std::net::TcpListener) -> io::Result<SocketAddr> {
        self.close_listener(name);
        socket.set_nonblocking(true)?;
        let socket = Arc::new(TcpListener::from_std(socket)?);
        let address = socket.local_addr()?;
        let counters = Arc::new(ListenerCounters::default());
        let (tasks, accept_tasks) = (self.tasks.child(), self.accept_tasks.child());
        let context = ListenerContext {
            shared: self.shared.clone(),
            listener: name.into(),
            counters: counters.clone(),
            tasks: tasks.clone(),
            accept_tasks: accept_tasks.clone(),
        };
        accept_tasks.spawn(ACCEPT, accept(socket.clone(), context));
        let bound = BoundListener { socket, address, counters, tasks, accept_tasks };
        self.listeners.lock().insert(name.to_owned(), bound);
        Ok(address)
    }

    /// Closes a listener. Its connections end when their requests are answered.
    pub fn close_listener(&self, name: &str) {
        if let Some(bound) = self.listeners.lock().remove(name) {
            bound.accept_tasks.cancel();
            bound.tasks.cancel();
        }
    }

    /// Closes all listeners, has clients go elsewhere with their next request, and completes when the last
    /// connection has ended, however long that takes.
    pub async fn retire(&self) {
        self.listeners.lock().clear();
        self.accept_tasks.cancel();
        while self.tasks.running().iter().any(|task| *task != SWEEP.name) {
            tokio::time::sleep(RETIRE_POLL_INTERVAL).await;
        }
    }

    /// Whether the configuration in use has HTTP spoken at a listener.
    #[must_use]
    pub fn is_http(&self, name: &str) -> bool {
        matches!(self.shared.snapshot.load().config.listener(name), Some(ListenerConfig::Http(_)))
    }

    /// The socket of a listener, for another process.
    ///
    /// # Errors
    /// When there are no descriptors left.
    pub fn socket(&self, name: &str) -> io::Result<Option<OwnedFd>> {
        let listeners = self.listeners.lock();
        listeners.get(name).map(|bound| bound.socket.as_fd().try_clone_to_owned()).transpose()
    }

    #[must_use]
    pub fn address(&self, name: &str) -> Option<SocketAddr> {
        self.listeners.lock().get(name).map(|bound| bound.address)
    }

    /// The listeners and where they are bound.
    #[must_use]
    pub fn addresses(&self) -> BTreeMap<String, SocketAddr> {
        let listeners = self.listeners.lock();
        listeners.iter().map(|(name, bound)| (name.clone(), bound.address)).collect()
    }

    /// What each listener has served.
    #[must_use]
    pub fn listener_stats(&self) -> BTreeMap<String, ListenerStats> {
        let listeners = self.listeners.lock();
        listeners.iter().map(|(name, bound)| (name.clone(), bound.counters.stats())).collect()
    }

    /// What each service was asked since this was last called.
    #[must_use]
    pub fn take_route_stats(&self) -> Vec<RouteStats> {
        self.shared.traffic.take()
    }

    /// The spans of requests since this was last called; of many, the newest.
    #[must_use]
    pub fn take_spans(&self) -> Vec<RequestSpan> {
        self.shared.spans.take()
    }

    /// Stops accepting, lets requests be answered until `deadline` is over, then closes what is
    /// left.
    pub async fn shutdown(&self, deadline: Duration) {
        self.listeners.lock().clear();
        self.accept_tasks.cancel();
        // The tree logs who was cut off.
        let _ = self.tasks.shutdown(deadline).await;
        let _ = self.upstream_tasks.shutdown(UPSTREAM_SHUTDOWN_TIMEOUT).await;
    }

    fn cancel(&self) {
        self.accept_tasks.cancel();
        self.tasks.cancel();
    }

    fn spawn_sweep(&self) {
        self.tasks.spawn(SWEEP, sweep(self.shared.clone()));
    }
}

impl Drop for Proxy {
    fn drop(&mut self) {
        self.cancel();
    }
}

/// A number that differs from process to process, from the keys that hash maps are seeded with.
fn random_seed() -> u64 {
    use std::hash::{BuildHasher, RandomState};
    RandomState::new().hash_one(0)
}

async fn sweep(shared: Arc<ProxyState>) {
    let mut ticks = tokio::time::interval(SWEEP_INTERVAL);
    loop {
        ticks.tick().await;
        shared.pool.sweep();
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
                context.tasks.spawn(CONNECTION, serve(context.clone(), client));
            }
            Err(error) => {
                tracing::warn!(listener = &*context.listener, %error, "cannot accept");
                tokio::select! {
                    biased;
                    () = context.accept_tasks.cancelled() => return,
                    () = tokio::time::sleep(ACCEPT_BACKOFF) => {}
                }
            }
        }
    }
}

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
use crate::downstream::Entrance;
use crate::hold::Hold;
use crate::pool::Pool;
use crate::serve::serve;
use crate::shared::Shared;
use crate::snapshot::Snapshot;
use crate::spans::Spans;
use crate::traffic::Traffic;
use crate::{Counters, Counts, Options, RequestSpan, Served, Withdrawal};

const ACCEPT: TaskKind = TaskKind::long_running("proxy-accept").graceful();
const CONNECTION: TaskKind = TaskKind::transient("proxy-connection").graceful();
const SWEEP: TaskKind = TaskKind::long_running("proxy-sweep");
/// How long connections that nobody uses any more get to be closed.
const UPSTREAMS_DEADLINE: Duration = Duration::from_secs(1);
/// How often old connections to endpoints are looked for.
const SWEEP_EVERY: Duration = Duration::from_secs(2);
/// How often a proxy without listeners looks whether its last connection has ended.
const RETIRED_LOOK: Duration = Duration::from_millis(250);
/// How long a listener rests when no connection can be accepted, such as for want of descriptors.
const ACCEPT_REST: Duration = Duration::from_millis(50);

/// Listeners, what is done with what arrives there, and the connections behind.
///
/// A listener is bound by name; the configuration says by the same name what it does. What arrives
/// at a listener that the configuration does not know is answered with 404.
pub struct Proxy {
    shared: Arc<Shared>,
    listeners: Mutex<BTreeMap<String, Bound>>,
    applying: Mutex<()>,
    /// Above the listeners, which are above their connections.
    tasks: Tasks,
    /// Above what accepts, which may end before the connections do.
    doors: Tasks,
    upstreams: Tasks,
}

struct Bound {
    socket: Arc<TcpListener>,
    address: SocketAddr,
    counters: Arc<Counters>,
    tasks: Tasks,
    door: Tasks,
}

/// Why a listener could not be bound.
#[derive(Debug, ThisError)]
#[error("listener `{name}` cannot be bound to {address}; free the port or choose another")]
pub struct BindError {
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
        options: Options,
        tasks: &Tasks,
    ) -> Result<Self, BindError> {
        let options = Arc::new(options);
        let upstreams = tasks.child();
        let pool = Pool::new(options.clone(), upstreams.clone());
        let random = AtomicU64::new(options.seed.unwrap_or_else(some_seed));
        let (spans, traffic) = (Spans::default(), Traffic::default());
        let snapshot = ArcSwap::from_pointee(Snapshot::new(config, None, &pool, &traffic, 0));
        let hold = Hold::new(&options);
        let shared = Arc::new(Shared { snapshot, options, hold, spans, traffic, pool, random });
        let this = Self {
            shared,
            listeners: Mutex::default(),
            applying: Mutex::default(),
            tasks: tasks.child(),
            doors: tasks.child(),
            upstreams,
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
        let _applying = self.applying.lock();
        let turn = usize::try_from(self.shared.random() >> 33).unwrap_or_default();
        let before = self.shared.snapshot.load_full();
        let Shared { pool, traffic, .. } = &*self.shared;
        let snapshot = Snapshot::new(config, Some(&before), pool, traffic, turn);
        let snapshot = Arc::new(snapshot);
        // First swapped, then withdrawn: who is turned away finds a configuration without it.
        self.shared.snapshot.store(snapshot.clone());
        self.shared.hold.swapped(snapshot.number);
        for cluster in snapshot.config.clusters() {
            for &address in &cluster.draining {
                self.shared.pool.leave(address, cluster.protocol);
            }
        }
        Withdrawal::new(before.without(&snapshot), self.shared.options.withdrawal_max)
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
    pub fn listen(&self, name: &str, address: SocketAddr) -> Result<SocketAddr, BindError> {
        self.unlisten(name);
        let bound = std::net::TcpListener::bind(address);
        bound.and_then(|socket| self.accept_on(name, socket)).map_err(|source| BindError {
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
        self.unlisten(name);
        socket.set_nonblocking(true)?;
        let socket = Arc::new(TcpListener::from_std(socket)?);
        let address = socket.local_addr()?;
        let counters = Arc::new(Counters::default());
        let (tasks, door) = (self.tasks.child(), self.doors.child());
        let entrance = Entrance {
            shared: self.shared.clone(),
            listener: name.into(),
            counters: counters.clone(),
            tasks: tasks.clone(),
            door: door.clone(),
        };
        door.spawn(ACCEPT, accept(socket.clone(), entrance));
        let bound = Bound { socket, address, counters, tasks, door };
        self.listeners.lock().insert(name.to_owned(), bound);
        Ok(address)
    }

    /// Closes a listener. Its connections end when their requests are answered.
    pub fn unlisten(&self, name: &str) {
        if let Some(bound) = self.listeners.lock().remove(name) {
            bound.door.cancel();
            bound.tasks.cancel();
        }
    }

    /// Closes all listeners, has clients go elsewhere with their next request, and completes when the last
    /// connection has ended, however long that takes.
    pub async fn retire(&self) {
        self.listeners.lock().clear();
        self.doors.cancel();
        while self.tasks.running().iter().any(|task| *task != SWEEP.name) {
            tokio::time::sleep(RETIRED_LOOK).await;
        }
    }

    /// Whether the configuration in use has HTTP spoken at a listener.
    #[must_use]
    pub fn speaks_http(&self, name: &str) -> bool {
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
    pub fn counts(&self) -> BTreeMap<String, Counts> {
        let listeners = self.listeners.lock();
        listeners.iter().map(|(name, bound)| (name.clone(), bound.counters.counts())).collect()
    }

    /// What each service was asked since this was last called.
    #[must_use]
    pub fn take_served(&self) -> Vec<Served> {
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
        self.doors.cancel();
        // The tree logs who was cut off.
        let _ = self.tasks.shutdown(deadline).await;
        let _ = self.upstreams.shutdown(UPSTREAMS_DEADLINE).await;
    }

    fn cancel(&self) {
        self.doors.cancel();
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
fn some_seed() -> u64 {
    use std::hash::{BuildHasher, RandomState};
    RandomState::new().hash_one(0)
}

async fn sweep(shared: Arc<Shared>) {
    let mut ticks = tokio::time::interval(SWEEP_EVERY);
    loop {
        ticks.tick().await;
        shared.pool.sweep();
    }
}

async fn accept(socket: Arc<TcpListener>, entrance: Entrance) {
    loop {
        let accepted = tokio::select! {
            biased;
            () = entrance.door.cancelled() => return,
            accepted = socket.accept() => accepted,
        };
        let accepted = match accepted {
            Ok((client, _)) => descriptors::settle(client, entrance.door.cancelled()).await,
            Err(error) => Err(error),
        };
        match accepted {
            Ok(client) => {
                entrance.tasks.spawn(CONNECTION, serve(entrance.clone(), client));
            }
            Err(error) => {
                tracing::warn!(listener = &*entrance.listener, %error, "cannot accept");
                tokio::select! {
                    biased;
                    () = entrance.door.cancelled() => return,
                    () = tokio::time::sleep(ACCEPT_REST) => {}
                }
            }
        }
    }
}

//! Keeps a proxy in sync with the store.
//!
//! A single loop reads the store's objects, compiles them into a configuration, swaps it in, binds
//! and closes the listeners at the stable addresses of services and routes, and records their
//! addresses. It publishes the revision as applied once the withdrawn endpoints have finished their
//! requests. The loop is level-triggered: after compaction or an error it rereads the state, and
//! never depends on seeing every change.
//!
//! An invalid object is skipped and listed in [`Gateway::rejected_objects`]. The other objects
//! still apply.

mod address_book;
mod compile;
mod mirror;
mod ports;
mod public_ports;
mod published_ports;
mod revision_publisher;
mod routes;

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::{SocketAddr, TcpListener};
use std::os::fd::OwnedFd;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use serde::{Deserialize, Serialize};
use synod_controller::RangeWatcher;
use synod_mesh::MeshEdge;
use synod_nodes::NodeRecord;
use synod_registry::{AddressKey, StableAddress};
use synod_store::{Error as StoreError, KeyRange, Revision, SYNOD, Store};
use synod_task::{TaskKind, Tasks};
use thiserror::Error as ThisError;
use tokio::sync::{Notify, watch};
use tokio::time::{Instant, sleep_until, timeout};

use self::compile::compile;
use self::mirror::StoreMirror;
use self::public_ports::PublicPorts;
use self::published_ports::PublishedPorts;
use self::revision_publisher::RevisionPublisher;
pub use self::routes::GatewayRoutes;
use crate::downstream::GATEWAY;
use crate::{
    GatewayCredentials, INTERNAL_LISTENER, ListenerStats, NodeTunnels, Proxy, ProxyBindError,
    ProxyOptions, RequestSpan, RolloutReport, RouteStats, TUNNEL_LISTENER, TunnelStats,
    UPLINK_LISTENER,
};

const SYNC_TASK: TaskKind = TaskKind::long_running("gateway");
/// The interval between attempts to bind a published port or that of a TCP route.
const BIND_RETRY_INTERVAL: Duration = Duration::from_secs(2);

/// Listening sockets taken over from a previous gateway, by name.
pub type InheritedListeners = BTreeMap<String, TcpListener>;

#[derive(Clone, Debug)]
pub struct GatewayOptions {
    /// The node's name, which must be unique among the store's gateways.
    pub node: String,
    /// The address of the loopback listener. Port 0 picks a free port.
    pub address: SocketAddr,
    pub proxy: ProxyOptions,
}

impl GatewayOptions {
    /// Creates options with the default proxy limits.
    pub fn new(node: impl Into<String>, address: SocketAddr) -> Self {
        Self { node: node.into(), address, proxy: ProxyOptions::default() }
    }
}

#[derive(Debug, ThisError)]
#[non_exhaustive]
pub enum GatewayStartError {
    /// Binding a listener failed.
    #[error(transparent)]
    Bind(#[from] ProxyBindError),
    #[error("the gateway cannot read the store")]
    Store(#[from] StoreError),
    #[error("the gateway cannot accept tunnels")]
    Tunnel(#[source] io::Error),
    #[error("the gateway cannot accept calls between services")]
    Internal(#[source] io::Error),
}

/// An object that the gateway could not apply.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RejectedObject {
    /// The object: its key in the store, or the route or address within an app.
    pub object: String,
    /// The problem and its fix.
    pub reason: String,
}

/// A proxy that follows the store.
pub struct Gateway {
    proxy: Arc<Proxy>,
    address: SocketAddr,
    routed: Arc<watch::Sender<Revision>>,
    /// Kept alive until the gateway is dropped. Otherwise receivers could mistake the closed
    /// channel for a completed drain while requests are in flight.
    applied: Arc<watch::Sender<Revision>>,
    rejected: Arc<watch::Sender<Vec<RejectedObject>>>,
    listeners: Arc<watch::Sender<BTreeMap<String, SocketAddr>>>,
    credentials_changed: Arc<Notify>,
    /// Whether another gateway has taken over the listeners.
    is_retired: Arc<AtomicBool>,
    /// Separate from the proxy's tasks, so that the sync loop can stop first.
    sync_tasks: Tasks,
}

impl Gateway {
    /// Binds the listeners, applies the store's state, and spawns the sync loop under
    /// `tasks`.
    ///
    /// # Errors
    /// Fails if the listener cannot be bound or the store cannot be read.
    pub async fn start(
        store: Arc<dyn Store>,
        options: GatewayOptions,
        tasks: Tasks,
    ) -> Result<Self, GatewayStartError> {
        Self::start_with_listeners(store, options, InheritedListeners::new(), tasks).await
    }

    /// Like [`start`](Self::start), but takes over the listeners of a previous gateway.
    ///
    /// # Errors
    /// See [`start`](Self::start).
    pub async fn start_with_listeners(
        store: Arc<dyn Store>,
        options: GatewayOptions,
        mut inherited: InheritedListeners,
        tasks: Tasks,
    ) -> Result<Self, GatewayStartError> {
        // Load the routes before accepting, so that early requests do not get a spurious 404.
        let mut watcher = RangeWatcher::new(store.clone(), SYNOD, [KeyRange::all()]);
        let mut mirror = StoreMirror::new(&store, &options.node);
        mirror.apply(&watcher.try_next().await?);
        let public_listeners = options.proxy.public_listeners.clone();
        if let Some(tunnels) = &options.proxy.tunnels {
            tunnels.set_table(mirror.tunnel_table());
        }
        let proxy = Proxy::start([], compile(&mirror).config, options.proxy, &tasks)?;
        proxy.state().mesh.set_table(mirror.mesh_table());
        let address =
            match inherited.remove(GATEWAY) {
                Some(socket) => proxy.accept_on(GATEWAY, socket).map_err(|source| {
                    ProxyBindError { name: GATEWAY.to_owned(), address: options.address, source }
                })?,
                None => proxy.listen(GATEWAY, options.address)?,
            };
        let public_ports = PublicPorts::open(&proxy, public_listeners, &mut inherited)?;
        for name in [TUNNEL_LISTENER, UPLINK_LISTENER] {
            if let Some(socket) = inherited.remove(name).filter(|_| proxy.tunnels().is_some()) {
                proxy.accept_on(name, socket).map_err(GatewayStartError::Tunnel)?;
            }
        }
        if let Some(socket) = inherited.remove(INTERNAL_LISTENER) {
            proxy.accept_on(INTERNAL_LISTENER, socket).map_err(GatewayStartError::Internal)?;
        }
        let proxy = Arc::new(proxy);
        let routed = Arc::new(watch::Sender::new(Revision::ZERO));
        let applied = Arc::new(watch::Sender::new(Revision::ZERO));
        let rejected = Arc::new(watch::Sender::new(Vec::new()));
        let listeners = Arc::new(watch::Sender::new(BTreeMap::new()));
        let is_retired = Arc::<AtomicBool>::default();
        let credentials_changed = Arc::<Notify>::default();
        let mut sync = GatewaySync {
            mirror,
            proxy: proxy.clone(),
            inherited,
            public_ports,
            published_ports: PublishedPorts::default(),
            bound_addresses: BTreeMap::new(),
            revisions: RevisionPublisher::new(Arc::clone(&routed), Arc::clone(&applied)),
            rejected: Arc::clone(&rejected),
            listeners: Arc::clone(&listeners),
            credentials_changed: Arc::clone(&credentials_changed),
            is_retired: Arc::clone(&is_retired),
        };
        sync.apply().await?;
        // Close the inherited listeners that are no longer needed.
        sync.inherited.clear();
        let sync_tasks = tasks.child();
        sync_tasks.spawn(SYNC_TASK, sync.run(watcher));
        Ok(Self {
            proxy,
            address,
            routed,
            applied,
            rejected,
            listeners,
            credentials_changed,
            is_retired,
            sync_tasks,
        })
    }

    #[must_use]
    pub fn port(&self) -> u16 {
        self.address.port()
    }

    /// See [`Proxy::set_credentials`].
    pub fn set_credentials(&self, credentials: Arc<GatewayCredentials>) {
        self.proxy.set_credentials(credentials);
        self.credentials_changed.notify_one();
    }

    /// Subscribes to the store revision that routes requests. An instance that is ready at that
    /// revision is reachable through the gateway.
    #[must_use]
    pub fn routed(&self) -> watch::Receiver<Revision> {
        self.routed.subscribe()
    }

    /// Subscribes to the fully applied revision. Requests are routed by every change up to it, and
    /// the endpoints that those changes withdrew have finished their requests or exceeded
    /// [`ProxyOptions::drain_timeout`]. Their instances are then safe to stop.
    #[must_use]
    pub fn applied(&self) -> watch::Receiver<Revision> {
        self.applied.subscribe()
    }

    /// Returns the objects that could not be applied.
    #[must_use]
    pub fn rejected_objects(&self) -> Vec<RejectedObject> {
        self.rejected.borrow().clone()
    }

    /// Subscribes to the objects that could not be applied.
    #[must_use]
    pub fn rejected(&self) -> watch::Receiver<Vec<RejectedObject>> {
        self.rejected.subscribe()
    }

    /// Subscribes to the listeners' addresses, by name.
    #[must_use]
    pub fn listeners(&self) -> watch::Receiver<BTreeMap<String, SocketAddr>> {
        self.listeners.subscribe()
    }

    #[must_use]
    pub fn is_http(&self, listener: &str) -> bool {
        self.proxy.is_http(listener)
    }

    /// Duplicates a listener's socket, for passing to another process.
    ///
    /// # Errors
    /// Fails if no file descriptor is available.
    pub fn socket(&self, listener: &str) -> io::Result<Option<OwnedFd>> {
        self.proxy.socket(listener)
    }

    /// Returns each listener's statistics, by name: `gateway`, or the key of a stable address.
    #[must_use]
    pub fn listener_stats(&self) -> BTreeMap<String, ListenerStats> {
        self.proxy.listener_stats()
    }

    /// See [`NodeTunnels::stats`]. Returns `None` outside a cluster.
    #[must_use]
    pub fn tunnel_stats(&self) -> Option<Vec<TunnelStats>> {
        self.proxy.tunnels().map(NodeTunnels::stats)
    }

    /// Returns and resets the request statistics and spans.
    #[must_use]
    pub fn take_traffic(&self) -> (Vec<RouteStats>, Vec<RequestSpan>) {
        (self.proxy.take_route_stats(), self.proxy.take_spans())
    }

    /// Returns and resets the counts for the gates of rollouts.
    #[must_use]
    pub fn take_rollout_report(&self) -> RolloutReport {
        self.proxy.take_rollout_report()
    }

    /// Returns and resets the counts of calls in the mesh.
    #[must_use]
    pub fn take_mesh_edges(&self) -> Vec<MeshEdge> {
        self.proxy.state().mesh.take_edges()
    }

    /// Accepts the connections of meshed instances on `socket`, instead of on the previous one.
    ///
    /// # Errors
    /// Fails if the socket cannot be registered with the runtime.
    pub fn accept_shims(&self, socket: std::os::unix::net::UnixListener) -> io::Result<()> {
        self.proxy.accept_shims(socket)
    }

    /// Stops accepting, and waits until all connections have closed by themselves. Their requests
    /// are still routed by the store's current state.
    pub async fn retire(&self) {
        self.is_retired.store(true, Ordering::Relaxed);
        self.proxy.retire().await;
    }

    /// Stops syncing and accepting, and gives in-flight requests `deadline` to finish. The recorded
    /// addresses remain, so that a restart reuses them.
    pub async fn shutdown(&self, mut deadline: Duration) {
        if self.proxy.address(INTERNAL_LISTENER).is_some() {
            // Other Pods take the new connections. Closing a busy client's connection without
            // notice could lose its next request.
            deadline /= 2;
            let _ = timeout(deadline, self.retire()).await;
        }
        // `Tasks` logs the tasks that it aborts.
        let _ = self.sync_tasks.shutdown(deadline).await;
        self.proxy.shutdown(deadline).await;
    }
}

/// The loop that applies the store's changes to the proxy.
struct GatewaySync {
    proxy: Arc<Proxy>,
    mirror: StoreMirror,
    /// The previous gateway's listeners that are not in use yet.
    inherited: InheritedListeners,
    public_ports: PublicPorts,
    published_ports: PublishedPorts,
    bound_addresses: BTreeMap<AddressKey, SocketAddr>,
    revisions: RevisionPublisher,
    rejected: Arc<watch::Sender<Vec<RejectedObject>>>,
    listeners: Arc<watch::Sender<BTreeMap<String, SocketAddr>>>,
    /// New credentials can break or repair a route.
    credentials_changed: Arc<Notify>,
    is_retired: Arc<AtomicBool>,
}

impl GatewaySync {
    async fn run(mut self, mut watcher: RangeWatcher) {
        let mut retry_at = Instant::now() + BIND_RETRY_INTERVAL;
        loop {
            let has_unbound = self.public_ports.has_unbound() || self.published_ports.has_unbound();
            let update = tokio::select! {
                biased;
                () = self.revisions.publish_next() => continue,
                update = watcher.next() => Some(update),
                () = self.credentials_changed.notified() => None,
                () = sleep_until(retry_at), if has_unbound => {
                    retry_at = Instant::now() + BIND_RETRY_INTERVAL;
                    None
                }
            };
            if update.is_some_and(|update| !self.mirror.apply(&update)) {
                self.revisions.set_routed(self.mirror.revision());
            } else if let Err(error) = self.apply().await {
                watcher.resync(&error);
            }
        }
    }

    /// Applies the mirror's state to the proxy, and queues its revision for publication.
    async fn apply(&mut self) -> Result<(), StoreError> {
        if let Some(tunnels) = self.proxy.tunnels() {
            tunnels.set_table(self.mirror.tunnel_table());
        }
        // The rules of a new app apply before its services are reachable.
        self.proxy.state().mesh.set_table(self.mirror.mesh_table());
        let compiled = compile(&self.mirror);
        let mut rejected = compiled.rejected;
        self.public_ports.set_routes(&self.proxy, &compiled.config);
        self.published_ports.set(&self.proxy, compiled.published);
        self.revisions.add_withdrawal(self.proxy.apply(compiled.config));
        if self.is_retired.load(Ordering::Relaxed) {
            // The successor manages the addresses now.
            self.revisions.set_routed(self.mirror.revision());
            return Ok(());
        }
        for (route, error) in self.proxy.policy_errors() {
            let reason = format!("it responds with 503, because {error}");
            rejected.push(RejectedObject { object: format!("route {route}"), reason });
        }
        rejected.extend(self.public_ports.sync(&self.proxy, &mut self.inherited));
        rejected.extend(self.published_ports.sync(&self.proxy, &mut self.inherited));
        self.close_stale_listeners(&compiled.addresses).await?;
        for key in &compiled.addresses {
            if let Err(reason) = self.ensure_bound(key).await? {
                rejected.push(RejectedObject { object: key.to_string(), reason });
            }
        }
        self.offer_routes();
        self.replace_rejected(rejected);
        let listeners = self.proxy.addresses();
        self.listeners.send_if_modified(|current| {
            let is_changed = *current != listeners;
            *current = listeners;
            is_changed
        });
        self.revisions.set_routed(self.mirror.revision());
        Ok(())
    }

    /// Lets other nodes reach the routes' stable listeners, if this node is a gateway.
    fn offer_routes(&self) {
        let Some(tunnels) = self.proxy.tunnels() else { return };
        let is_gateway = self.mirror.own_record().is_some_and(NodeRecord::is_gateway);
        let bound = self.bound_addresses.iter();
        let routes = bound.filter(|(key, _)| is_gateway && matches!(key, AddressKey::Route { .. }));
        tunnels.routes.store(Arc::new(routes.map(|(key, at)| (key.to_string(), *at)).collect()));
    }

    async fn close_stale_listeners(
        &mut self,
        desired: &BTreeSet<AddressKey>,
    ) -> Result<(), StoreError> {
        let stale = self.bound_addresses.keys().filter(|key| !desired.contains(*key));
        let stale: Vec<_> = stale.cloned().collect();
        for key in stale {
            self.bound_addresses.remove(&key);
            self.proxy.close_listener(&key.to_string());
        }
        self.mirror.prune_addresses(desired).await
    }

    /// Binds the listener for `key` if necessary, and records its address. The inner error is a
    /// bind failure.
    async fn ensure_bound(&mut self, key: &AddressKey) -> Result<Result<(), String>, StoreError> {
        let bound = match self.bound_addresses.get(key) {
            Some(bound) => *bound,
            None => match self.bind(key) {
                Ok(bound) => bound,
                Err(error) => return Ok(Err(error.to_string())),
            },
        };
        self.bound_addresses.insert(key.clone(), bound);
        let was_first = self.mirror.is_or_was_first_port(key);
        self.mirror.addresses.record(key, StableAddress { was_first, ..bound.into() }).await?;
        Ok(Ok(()))
    }

    fn bind(&mut self, key: &AddressKey) -> Result<SocketAddr, ProxyBindError> {
        let name = key.to_string();
        if let Some(socket) = self.inherited.remove(&name)
            && let Ok(bound) = self.proxy.accept_on(&name, socket)
        {
            return Ok(bound);
        }
        ports::bind(&self.proxy, key, &self.mirror.addresses)
    }

    fn replace_rejected(&self, rejected: Vec<RejectedObject>) {
        self.rejected.send_if_modified(|current| {
            let added = rejected.iter().filter(|object| !current.contains(object));
            for RejectedObject { object, reason } in added {
                tracing::warn!(object, reason, "failed to apply object to the gateway");
            }
            let is_changed = *current != rejected;
            *current = rejected;
            is_changed
        });
    }
}

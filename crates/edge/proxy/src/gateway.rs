//! Keeps a proxy in step with the store.
//!
//! One loop owns everything: it reads the objects, compiles them to one configuration, swaps it
//! in, binds and closes the stable listeners, records their addresses, and then publishes the
//! revision it has applied, as soon as the endpoints that it withdrew have answered what they had.
//! It is level-triggered: after compaction or an error it reads the state anew, and nothing depends
//! on having seen each change.
//!
//! An object that is not usable is left out, with a line in [`Gateway::status`], and the rest
//! applies.

mod address_book;
mod compile;
mod mirror;
mod ports;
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
use synod_registry::{AddressKey, StableAddress};
use synod_store::{Error as StoreError, KeyRange, Revision, SYNOD, Store};
use synod_task::{TaskKind, Tasks};
use thiserror::Error as ThisError;
use tokio::sync::watch;

use self::compile::compile;
use self::mirror::StoreMirror;
use self::revision_publisher::RevisionPublisher;
pub use self::routes::GatewayRoutes;
use crate::downstream::GATEWAY;
use crate::{ListenerStats, Proxy, ProxyBindError, ProxyOptions, RequestSpan, RouteStats};

const FOLLOW: TaskKind = TaskKind::long_running("gateway");

/// Listeners by their names.
pub type InheritedListeners = BTreeMap<String, TcpListener>;

/// How a gateway is set up.
#[derive(Clone, Debug)]
pub struct GatewayOptions {
    /// The node it is on: no other gateway of the store has this name.
    pub node: String,
    /// Where people reach apps. Port 0 takes a free one.
    pub address: SocketAddr,
    /// The proxy's limits and deadlines.
    pub proxy: ProxyOptions,
}

impl GatewayOptions {
    /// A gateway of `node` at `address`, with the usual limits.
    pub fn new(node: impl Into<String>, address: SocketAddr) -> Self {
        Self { node: node.into(), address, proxy: ProxyOptions::default() }
    }
}

/// Why a gateway did not start.
#[derive(Debug, ThisError)]
#[non_exhaustive]
pub enum GatewayStartError {
    /// Its own listener cannot be bound.
    #[error(transparent)]
    Bind(#[from] ProxyBindError),
    /// The state cannot be read.
    #[error("the gateway cannot read the store")]
    Store(#[from] StoreError),
}

/// An object that is not applied, and why.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RejectedObject {
    /// The object: its key in the store, or the route or address within an app.
    pub object: String,
    /// What is wrong with it, and what to do.
    pub reason: String,
}

/// A proxy that follows the store.
pub struct Gateway {
    proxy: Arc<Proxy>,
    address: SocketAddr,
    routed: Arc<watch::Sender<Revision>>,
    /// Held until the end: while requests are still answered, nobody is to take our silence for
    /// consent.
    applied: Arc<watch::Sender<Revision>>,
    rejected: Arc<watch::Sender<Vec<RejectedObject>>>,
    listeners: Arc<watch::Sender<BTreeMap<String, SocketAddr>>>,
    /// Whether another gateway has the listeners.
    is_retired: Arc<AtomicBool>,
    /// Beside the proxy's tasks, so that it can end before them.
    sync_tasks: Tasks,
}

impl Gateway {
    /// Binds the gateway's listener and applies the state of the store; then follows it, below
    /// `tasks`.
    ///
    /// # Errors
    /// When the listener cannot be bound or the store cannot be read.
    pub async fn start(
        store: Arc<dyn Store>,
        options: GatewayOptions,
        tasks: Tasks,
    ) -> Result<Self, GatewayStartError> {
        Self::start_with_listeners(store, options, InheritedListeners::new(), tasks).await
    }

    /// The same in the place of another gateway, with the listeners that are left of it.
    ///
    /// # Errors
    /// As for [`start`](Self::start).
    pub async fn start_with_listeners(
        store: Arc<dyn Store>,
        options: GatewayOptions,
        mut inherited: InheritedListeners,
        tasks: Tasks,
    ) -> Result<Self, GatewayStartError> {
        // From its first request on it knows the routes, and denies none that is there.
        let mut follow = RangeWatcher::new(store.clone(), SYNOD, [KeyRange::all()]);
        let mut mirror = StoreMirror::new(&store, &options.node);
        mirror.apply(&follow.try_next().await?);
        let proxy = Proxy::start([], compile(&mirror).config, options.proxy, &tasks)?;
        let address =
            match inherited.remove(GATEWAY) {
                Some(socket) => proxy.accept_on(GATEWAY, socket).map_err(|source| {
                    ProxyBindError { name: GATEWAY.to_owned(), address: options.address, source }
                })?,
                None => proxy.listen(GATEWAY, options.address)?,
            };
        let proxy = Arc::new(proxy);
        let routed = Arc::new(watch::Sender::new(Revision::ZERO));
        let applied = Arc::new(watch::Sender::new(Revision::ZERO));
        let rejected = Arc::new(watch::Sender::new(Vec::new()));
        let listeners = Arc::new(watch::Sender::new(BTreeMap::new()));
        let is_retired = Arc::<AtomicBool>::default();
        let mut sync = GatewaySync {
            mirror,
            proxy: proxy.clone(),
            inherited,
            bound: BTreeMap::new(),
            revisions: RevisionPublisher::new(Arc::clone(&routed), Arc::clone(&applied)),
            rejected: Arc::clone(&rejected),
            listeners: Arc::clone(&listeners),
            is_retired: Arc::clone(&is_retired),
        };
        sync.apply().await?;
        // Nobody wants what is left.
        sync.inherited.clear();
        let sync_tasks = tasks.child();
        sync_tasks.spawn(FOLLOW, sync.run(follow));
        Ok(Self { proxy, address, routed, applied, rejected, listeners, is_retired, sync_tasks })
    }

    #[must_use]
    pub fn port(&self) -> u16 {
        self.address.port()
    }

    /// The revision of the store by which requests are routed. Whoever waits for a revision is reached
    /// through the gateway if that revision says so.
    #[must_use]
    pub fn routed(&self) -> watch::Receiver<Revision> {
        self.routed.subscribe()
    }

    /// The revision of the store that is applied: requests are routed by every change up to it, and
    /// the endpoints that those changes withdrew have answered what they had, or have used up
    /// [`ProxyOptions::drain_timeout`]. Whoever waits for a revision may end what it withdrew.
    #[must_use]
    pub fn applied(&self) -> watch::Receiver<Revision> {
        self.applied.subscribe()
    }

    /// The objects that are not applied.
    #[must_use]
    pub fn status(&self) -> Vec<RejectedObject> {
        self.rejected.borrow().clone()
    }

    /// The same, and when it changes.
    #[must_use]
    pub fn rejected(&self) -> watch::Receiver<Vec<RejectedObject>> {
        self.rejected.subscribe()
    }

    /// The names of the listeners and where they are, and when that changes.
    #[must_use]
    pub fn listeners(&self) -> watch::Receiver<BTreeMap<String, SocketAddr>> {
        self.listeners.subscribe()
    }

    /// Whether HTTP is spoken at a listener.
    #[must_use]
    pub fn is_http(&self, listener: &str) -> bool {
        self.proxy.is_http(listener)
    }

    /// The socket of a listener, for another process.
    ///
    /// # Errors
    /// When there are no descriptors left.
    pub fn socket(&self, listener: &str) -> io::Result<Option<OwnedFd>> {
        self.proxy.socket(listener)
    }

    /// What each listener has served, by its name: `gateway`, or the address it stands for.
    #[must_use]
    pub fn listener_stats(&self) -> BTreeMap<String, ListenerStats> {
        self.proxy.listener_stats()
    }

    /// What each service was asked since this was last called, and the spans of requests.
    #[must_use]
    pub fn take_traffic(&self) -> (Vec<RouteStats>, Vec<RequestSpan>) {
        (self.proxy.take_route_stats(), self.proxy.take_spans())
    }

    /// Stops accepting, and completes when the last connection has ended by itself. Requests of those that
    /// are left are routed by what the store says until then.
    pub async fn retire(&self) {
        self.is_retired.store(true, Ordering::Relaxed);
        self.proxy.retire().await;
    }

    /// Stops following the store and accepting, and lets requests be answered until `deadline` is
    /// over. The recorded addresses stay, so that a restart takes them again.
    pub async fn shutdown(&self, deadline: Duration) {
        // The tree logs who was cut off.
        let _ = self.sync_tasks.shutdown(deadline).await;
        self.proxy.shutdown(deadline).await;
    }
}

struct GatewaySync {
    proxy: Arc<Proxy>,
    mirror: StoreMirror,
    /// Listeners of the gateway before this one, until they are asked for.
    inherited: InheritedListeners,
    bound: BTreeMap<AddressKey, SocketAddr>,
    revisions: RevisionPublisher,
    rejected: Arc<watch::Sender<Vec<RejectedObject>>>,
    listeners: Arc<watch::Sender<BTreeMap<String, SocketAddr>>>,
    is_retired: Arc<AtomicBool>,
}

impl GatewaySync {
    /// Follows for ever.
    async fn run(mut self, mut follow: RangeWatcher) {
        loop {
            let update = tokio::select! {
                biased;
                () = self.revisions.publish_next() => continue,
                update = follow.next() => update,
            };
            if !self.mirror.apply(&update) {
                self.revisions.set_routed(self.mirror.revision());
            } else if let Err(error) = self.apply().await {
                follow.resync(&error);
            }
        }
    }

    /// Makes the proxy do what the mirror says, then sees to it that the mirror's revision is
    /// published.
    async fn apply(&mut self) -> Result<(), StoreError> {
        let compiled = compile(&self.mirror);
        let mut rejected = compiled.rejected;
        self.revisions.add_withdrawal(self.proxy.apply(compiled.config));
        if self.is_retired.load(Ordering::Relaxed) {
            // The addresses are another's.
            self.revisions.set_routed(self.mirror.revision());
            return Ok(());
        }
        self.close_stale_listeners(&compiled.addresses).await?;
        for key in &compiled.addresses {
            if let Err(reason) = self.ensure_bound(key).await? {
                rejected.push(RejectedObject { object: key.to_string(), reason });
            }
        }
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

    async fn close_stale_listeners(
        &mut self,
        desired: &BTreeSet<AddressKey>,
    ) -> Result<(), StoreError> {
        let stale = self.bound.keys().filter(|key| !desired.contains(*key));
        let stale: Vec<_> = stale.cloned().collect();
        for key in stale {
            self.bound.remove(&key);
            self.proxy.close_listener(&key.to_string());
        }
        self.mirror.prune_addresses(desired).await
    }

    /// Binds the listener for `key` unless it is bound, and records where. The inner error says
    /// why it cannot be bound.
    async fn ensure_bound(&mut self, key: &AddressKey) -> Result<Result<(), String>, StoreError> {
        let bound = match self.bound.get(key) {
            Some(bound) => *bound,
            None => match self.bind(key) {
                Ok(bound) => bound,
                Err(error) => return Ok(Err(error.to_string())),
            },
        };
        self.bound.insert(key.clone(), bound);
        let was_first = self.mirror.was_first(key);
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
                tracing::warn!(object, reason, "not applied");
            }
            let is_changed = *current != rejected;
            *current = rejected;
            is_changed
        });
    }
}

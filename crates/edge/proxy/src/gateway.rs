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

mod acknowledged;
mod address_book;
mod compile;
mod mirror;
mod ports;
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

use self::acknowledged::Acknowledged;
use self::compile::compile;
use self::mirror::Mirror;
pub use self::routes::Routes;
use crate::downstream::GATEWAY;
use crate::{BindError, Counts, Options, Proxy, RequestSpan, Served};

const FOLLOW: TaskKind = TaskKind::long_running("gateway");

/// Listeners by their names.
pub type Inherited = BTreeMap<String, TcpListener>;

/// How a gateway is set up.
#[derive(Clone, Debug)]
pub struct GatewayOptions {
    /// The node it is on: no other gateway of the store has this name.
    pub node: String,
    /// Where people reach apps. Port 0 takes a free one.
    pub address: SocketAddr,
    /// The proxy's limits and deadlines.
    pub proxy: Options,
}

impl GatewayOptions {
    /// A gateway of `node` at `address`, with the usual limits.
    pub fn new(node: impl Into<String>, address: SocketAddr) -> Self {
        Self { node: node.into(), address, proxy: Options::default() }
    }
}

/// Why a gateway did not start.
#[derive(Debug, ThisError)]
#[non_exhaustive]
pub enum StartError {
    /// Its own listener cannot be bound.
    #[error(transparent)]
    Bind(#[from] BindError),
    /// The state cannot be read.
    #[error("the gateway cannot read the store")]
    Store(#[from] StoreError),
}

/// An object that is not applied, and why.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Rejected {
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
    rejected: Arc<watch::Sender<Vec<Rejected>>>,
    listeners: Arc<watch::Sender<BTreeMap<String, SocketAddr>>>,
    /// Whether another gateway has the listeners.
    is_retired: Arc<AtomicBool>,
    /// Beside the proxy's tasks, so that it can end before them.
    following: Tasks,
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
    ) -> Result<Self, StartError> {
        Self::succeed(store, options, Inherited::new(), tasks).await
    }

    /// The same in the place of another gateway, with the listeners that are left of it.
    ///
    /// # Errors
    /// As for [`start`](Self::start).
    pub async fn succeed(
        store: Arc<dyn Store>,
        options: GatewayOptions,
        mut inherited: Inherited,
        tasks: Tasks,
    ) -> Result<Self, StartError> {
        // From its first request on it knows the routes, and denies none that is there.
        let mut follow = RangeWatcher::new(store.clone(), SYNOD, [KeyRange::all()]);
        let mut mirror = Mirror::new(&store, &options.node);
        mirror.apply(&follow.try_next().await?);
        let proxy = Proxy::start([], compile(&mirror).config, options.proxy, &tasks)?;
        let address = match inherited.remove(GATEWAY) {
            Some(socket) => proxy.accept_on(GATEWAY, socket).map_err(|source| BindError {
                name: GATEWAY.to_owned(),
                address: options.address,
                source,
            })?,
            None => proxy.listen(GATEWAY, options.address)?,
        };
        let proxy = Arc::new(proxy);
        let routed = Arc::new(watch::Sender::new(Revision::ZERO));
        let applied = Arc::new(watch::Sender::new(Revision::ZERO));
        let rejected = Arc::new(watch::Sender::new(Vec::new()));
        let listeners = Arc::new(watch::Sender::new(BTreeMap::new()));
        let is_retired = Arc::<AtomicBool>::default();
        let mut follower = Follower {
            mirror,
            proxy: proxy.clone(),
            inherited,
            bound: BTreeMap::new(),
            acknowledged: Acknowledged::new(Arc::clone(&routed), Arc::clone(&applied)),
            rejected: Arc::clone(&rejected),
            listeners: Arc::clone(&listeners),
            is_retired: Arc::clone(&is_retired),
        };
        follower.apply().await?;
        // Nobody wants what is left.
        follower.inherited.clear();
        let following = tasks.child();
        following.spawn(FOLLOW, follower.run(follow));
        Ok(Self { proxy, address, routed, applied, rejected, listeners, is_retired, following })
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
    /// [`Options::withdrawal_max`]. Whoever waits for a revision may end what it withdrew.
    #[must_use]
    pub fn applied(&self) -> watch::Receiver<Revision> {
        self.applied.subscribe()
    }

    /// The objects that are not applied.
    #[must_use]
    pub fn status(&self) -> Vec<Rejected> {
        self.rejected.borrow().clone()
    }

    /// The same, and when it changes.
    #[must_use]
    pub fn rejected(&self) -> watch::Receiver<Vec<Rejected>> {
        self.rejected.subscribe()
    }

    /// The names of the listeners and where they are, and when that changes.
    #[must_use]
    pub fn listeners(&self) -> watch::Receiver<BTreeMap<String, SocketAddr>> {
        self.listeners.subscribe()
    }

    /// Whether HTTP is spoken at a listener.
    #[must_use]
    pub fn speaks_http(&self, listener: &str) -> bool {
        self.proxy.speaks_http(listener)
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
    pub fn counts(&self) -> BTreeMap<String, Counts> {
        self.proxy.counts()
    }

    /// What each service was asked since this was last called, and the spans of requests.
    #[must_use]
    pub fn take_traffic(&self) -> (Vec<Served>, Vec<RequestSpan>) {
        (self.proxy.take_served(), self.proxy.take_spans())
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
        let _ = self.following.shutdown(deadline).await;
        self.proxy.shutdown(deadline).await;
    }
}

struct Follower {
    proxy: Arc<Proxy>,
    mirror: Mirror,
    /// Listeners of the gateway before this one, until they are asked for.
    inherited: Inherited,
    bound: BTreeMap<AddressKey, SocketAddr>,
    acknowledged: Acknowledged,
    rejected: Arc<watch::Sender<Vec<Rejected>>>,
    listeners: Arc<watch::Sender<BTreeMap<String, SocketAddr>>>,
    is_retired: Arc<AtomicBool>,
}

impl Follower {
    /// Follows for ever.
    async fn run(mut self, mut follow: RangeWatcher) {
        loop {
            let news = tokio::select! {
                biased;
                () = self.acknowledged.next() => continue,
                news = follow.next() => news,
            };
            if !self.mirror.apply(&news) {
                self.acknowledged.reached(self.mirror.revision());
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
        self.acknowledged.withdrawn(self.proxy.apply(compiled.config));
        if self.is_retired.load(Ordering::Relaxed) {
            // The addresses are another's.
            self.acknowledged.reached(self.mirror.revision());
            return Ok(());
        }
        self.close_unwanted(&compiled.addresses).await?;
        for key in &compiled.addresses {
            if let Err(reason) = self.ensure_bound(key).await? {
                rejected.push(Rejected { object: key.to_string(), reason });
            }
        }
        self.replace_rejected(rejected);
        let listeners = self.proxy.addresses();
        self.listeners.send_if_modified(|told| {
            let is_news = *told != listeners;
            *told = listeners;
            is_news
        });
        self.acknowledged.reached(self.mirror.revision());
        Ok(())
    }

    async fn close_unwanted(&mut self, wanted: &BTreeSet<AddressKey>) -> Result<(), StoreError> {
        let unbound = self.bound.keys().filter(|key| !wanted.contains(*key));
        let unbound: Vec<_> = unbound.cloned().collect();
        for key in unbound {
            self.bound.remove(&key);
            self.proxy.unlisten(&key.to_string());
        }
        self.mirror.forget(wanted).await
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

    fn bind(&mut self, key: &AddressKey) -> Result<SocketAddr, BindError> {
        let name = key.to_string();
        if let Some(socket) = self.inherited.remove(&name)
            && let Ok(bound) = self.proxy.accept_on(&name, socket)
        {
            return Ok(bound);
        }
        ports::bind(&self.proxy, key, &self.mirror.addresses)
    }

    fn replace_rejected(&self, rejected: Vec<Rejected>) {
        self.rejected.send_if_modified(|current| {
            let news = rejected.iter().filter(|one| !current.contains(one));
            for Rejected { object, reason } in news {
                tracing::warn!(object, reason, "not applied");
            }
            let is_news = *current != rejected;
            *current = rejected;
            is_news
        });
    }
}

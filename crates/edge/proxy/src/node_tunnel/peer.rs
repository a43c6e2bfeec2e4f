//! Opens tunnels to one node, and tracks whether it responds.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};
use std::{io, net};

use parking_lot::Mutex;
use rustls::pki_types::ServerName;
use serde::{Deserialize, Serialize};
use synod_crypto::NodePurpose;
use synod_nodes::{NodeAddress, NodeRecord};
use synod_routing::TunnelTarget;
use synod_task::Tasks;
use tokio::net::TcpStream;
use tokio::sync::{Notify, watch};
use tokio::time::timeout;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;

use super::line::{ACCEPTED, CONNECT, REFUSED, read_line, write_line};
use super::stream::{UpstreamStream, duplicate};

/// Exceeds the receiver's own timeout for reaching the instance. The heartbeat ends an attempt on
/// a silent node sooner.
const OPEN_TIMEOUT: Duration = Duration::from_secs(3);
/// Keeps idle tunnels in the tables of firewalls.
const KEEPALIVE_IDLE: Duration = Duration::from_secs(60);

/// The tunnels to one node since the data plane started.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct TunnelStats {
    /// The node's name.
    pub peer: String,
    pub opened: u64,
    /// Attempts that were refused or got no response.
    pub failed: u64,
    pub open: u64,
    pub is_reachable: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum PeerState {
    Up,
    /// The node is used only for services that have no other endpoint.
    Suspect,
    /// The node's tunnels are aborted, and only the heartbeat tries to reach it.
    Down,
}

pub(crate) struct TunnelPeer {
    pub(crate) id: String,
    pub(super) name: String,
    address: Mutex<NodeAddress>,
    connector: TlsConnector,
    state: watch::Sender<PeerState>,
    /// Pooled tunnels that are older than this get no more requests.
    reusable_since: Mutex<Instant>,
    sockets: Mutex<Vec<Weak<net::TcpStream>>>,
    opened: AtomicU64,
    failed: AtomicU64,
    /// Starts the heartbeat.
    pub(super) used: Notify,
    /// Cancelled when the node is removed.
    pub(crate) tasks: Tasks,
}

impl TunnelPeer {
    pub(super) fn new(node: &NodeRecord, connector: TlsConnector, tasks: Tasks) -> Self {
        Self {
            id: node.id.clone(),
            name: node.name.clone(),
            address: Mutex::new(node.address.clone()),
            connector,
            state: watch::Sender::new(PeerState::Up),
            reusable_since: Mutex::new(Instant::now()),
            sockets: Mutex::default(),
            opened: AtomicU64::new(0),
            failed: AtomicU64::new(0),
            used: Notify::new(),
            tasks,
        }
    }

    pub(super) fn set_address(&self, address: &NodeAddress) {
        self.address.lock().clone_from(address);
    }

    pub(crate) fn state(&self) -> PeerState {
        *self.state.borrow()
    }

    pub(crate) fn may_reuse(&self, created_at: Instant) -> bool {
        created_at >= *self.reusable_since.lock()
    }

    pub(super) fn expire_pooled(&self) {
        *self.reusable_since.lock() = Instant::now();
    }

    pub(super) fn mark_up(&self) {
        if self.set_state(PeerState::Up, |old| old != PeerState::Up && !self.tasks.is_cancelled()) {
            tracing::info!(node = self.name, "the node responds again");
        }
    }

    /// Moves to `state`, unless the current one is at least as bad.
    pub(super) fn degrade(&self, state: PeerState, reason: &str) {
        if !self.set_state(state, |old| old < state) {
            return;
        }
        tracing::warn!(node = self.name, ?state, reason, "cannot reach the node's tunnel port");
        self.expire_pooled();
        if state == PeerState::Down {
            let sockets = std::mem::take(&mut *self.sockets.lock());
            sockets.iter().filter_map(Weak::upgrade).for_each(synod_sys::socket::abort);
        }
    }

    fn set_state(&self, new: PeerState, condition: impl Fn(PeerState) -> bool) -> bool {
        self.state
            .send_if_modified(|state| condition(*state) && std::mem::replace(state, new) != new)
    }

    pub(super) fn remove(&self) {
        self.tasks.cancel();
        self.degrade(PeerState::Down, "one of the two nodes was removed");
    }

    /// Opens a tunnel. After an error, the target has received no data.
    pub(crate) async fn connect(&self, target: &TunnelTarget) -> io::Result<UpstreamStream> {
        self.connect_with(&self.connector, NodePurpose::Tunnel.tls_name(&self.id), target).await
    }

    /// Like [`connect`](Self::connect), with other certificates than those of the two nodes.
    pub(super) async fn connect_with(
        &self,
        connector: &TlsConnector,
        tls_name: String,
        target: &TunnelTarget,
    ) -> io::Result<UpstreamStream> {
        self.used.notify_one();
        let request = format!("{CONNECT}{target}");
        let (before, mut states) = (self.state(), self.state.subscribe());
        let result = tokio::select! {
            biased;
            _ = states.wait_for(|now| *now > before || *now == PeerState::Down) => Err(no_response()),
            opened = self.open_with(connector, tls_name, &request) => opened,
        };
        let result = result.and_then(|stream| self.track(stream));
        let counter = if result.is_ok() { &self.opened } else { &self.failed };
        counter.fetch_add(1, Ordering::Relaxed);
        result.map_err(|error| {
            let address = self.address.lock().tunnel();
            io::Error::new(error.kind(), format!("node {} ({address}): {error}", self.name))
        })
    }

    /// Connects, sends the request line, and waits until the node accepts it.
    pub(super) async fn open(&self, request: &str) -> io::Result<TlsStream<TcpStream>> {
        self.open_with(&self.connector, NodePurpose::Tunnel.tls_name(&self.id), request).await
    }

    async fn open_with(
        &self,
        connector: &TlsConnector,
        tls_name: String,
        request: &str,
    ) -> io::Result<TlsStream<TcpStream>> {
        let name = ServerName::try_from(tls_name);
        let (name, address) = (name.map_err(io::Error::other)?, self.address.lock().clone());
        let opened = async {
            let socket = synod_http_client::connect_tcp(&address.host, address.tunnel_port).await?;
            socket.set_nodelay(true)?;
            synod_sys::socket::keep_alive(&socket, KEEPALIVE_IDLE)?;
            let mut stream = connector.connect(name, socket).await?;
            write_line(&mut stream, request).await?;
            let response = read_line(&mut stream).await?;
            if response.starts_with(ACCEPTED) {
                return Ok(stream);
            }
            let reason = response.trim_start_matches(REFUSED);
            Err(io::Error::new(io::ErrorKind::ConnectionRefused, reason))
        };
        timeout(OPEN_TIMEOUT, opened).await.map_err(|_| no_response())?
    }

    fn track(&self, stream: TlsStream<TcpStream>) -> io::Result<UpstreamStream> {
        let socket = duplicate(stream.get_ref().0)?;
        let mut sockets = self.sockets.lock();
        // Check under the lock, which `degrade` also takes to abort the tunnels.
        if self.state() == PeerState::Down {
            return Err(no_response());
        }
        sockets.push(Arc::downgrade(&socket));
        Ok(UpstreamStream::Tunnel(Box::new(stream), socket))
    }

    /// Forgets the closed tunnels, and counts the others.
    pub(super) fn count_open(&self) -> usize {
        let mut sockets = self.sockets.lock();
        sockets.retain(|socket| socket.strong_count() > 0);
        sockets.len()
    }

    pub(super) fn stats(&self) -> TunnelStats {
        TunnelStats {
            peer: self.name.clone(),
            opened: self.opened.load(Ordering::Relaxed),
            failed: self.failed.load(Ordering::Relaxed),
            open: self.count_open() as u64,
            is_reachable: self.state() == PeerState::Up,
        }
    }
}

fn no_response() -> io::Error {
    io::Error::new(io::ErrorKind::TimedOut, "it does not respond; see `synod doctor`")
}

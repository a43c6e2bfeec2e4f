//! Carries connections between the nodes of a cluster, each in its own mutual TLS connection.
//!
//! `docs/internals/nodes.md` describes the protocol.

mod heartbeat;
mod line;
mod peer;
mod stream;

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::{fmt, io};

use arc_swap::ArcSwap;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use synod_crypto::{NodeCredentials, NodePurpose, common_name, hmac_sha256};
use synod_nodes::NodeRecord;
use synod_routing::EndpointPriority;
use synod_task::Tasks;
use tokio::net::TcpStream;
use tokio::sync::Semaphore;
use tokio_rustls::server::TlsStream;
use tokio_rustls::{TlsAcceptor, TlsConnector};

pub(crate) use line::{ACCEPTED, CONNECT, HEARTBEAT, REFUSED, read_line, write_line};
pub use peer::TunnelStats;
pub(crate) use peer::{PeerState, TunnelPeer};
pub(crate) use stream::UpstreamStream;

/// The name of the listener for other nodes.
pub const TUNNEL_LISTENER: &str = "tunnel";
/// The name of the loopback listener for this node's shims.
pub const UPLINK_LISTENER: &str = "tunnel-uplink";

/// Bounds the descriptors that unauthenticated clients can occupy.
const HANDSHAKES_MAX: usize = 1024;

/// A data plane's part in a cluster. `Debug` omits the key.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct TunnelSetup {
    /// The address of the tunnel listener.
    pub address: SocketAddr,
    /// The certificate chain and the private key.
    pub pem: String,
}

impl TunnelSetup {
    /// Returns the token of [`UPLINK_LISTENER`], which is the same for all of a node's data planes.
    #[must_use]
    pub fn uplink_token(&self) -> String {
        synod_base::hex(&hmac_sha256(self.pem.as_bytes(), b"uplink"))
    }
}

impl fmt::Debug for TunnelSetup {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("TunnelSetup").field("address", &self.address).finish_non_exhaustive()
    }
}

/// The nodes and containers of the cluster.
#[derive(Default)]
pub(crate) struct TunnelTable {
    pub(crate) own_id: String,
    /// The other nodes.
    pub(crate) nodes: Vec<NodeRecord>,
    /// By app.
    pub(crate) containers: BTreeMap<String, AppContainers>,
}

#[derive(Default)]
pub(crate) struct AppContainers {
    /// The node id and the priority of each container.
    pub(crate) locations: HashMap<Ipv4Addr, (String, EndpointPriority)>,
    /// The ids of the nodes that have an instance of the app.
    pub(crate) callers: BTreeSet<String>,
}

/// A node's TLS configuration, and its view of the other nodes.
pub struct NodeTunnels {
    acceptor: TlsAcceptor,
    connector: TlsConnector,
    handshakes: Semaphore,
    /// By id.
    peers: Mutex<BTreeMap<String, Arc<TunnelPeer>>>,
    pub(crate) table: ArcSwap<TunnelTable>,
    /// The stable addresses of routes by listener name, if this node is a gateway.
    pub(crate) routes: ArcSwap<BTreeMap<String, SocketAddr>>,
    pub(crate) uplink_token: String,
    tasks: Tasks,
}

impl NodeTunnels {
    /// Heartbeats are spawned under `tasks`.
    ///
    /// # Errors
    /// Fails if the certificate or the key is invalid.
    pub fn new(setup: &TunnelSetup, tasks: Tasks) -> Result<Self, synod_crypto::Error> {
        let credentials = NodeCredentials::from_pem(setup.pem.clone())?;
        Ok(Self {
            acceptor: credentials.listener_config()?.into(),
            connector: credentials.node_client_config()?.into(),
            handshakes: Semaphore::new(HANDSHAKES_MAX),
            peers: Mutex::default(),
            table: ArcSwap::default(),
            routes: ArcSwap::default(),
            uplink_token: setup.uplink_token(),
            tasks,
        })
    }

    /// Replaces the table, and closes the tunnels to and from the nodes that it lacks.
    pub(crate) fn set_table(&self, table: TunnelTable) {
        let mut peers = self.peers.lock();
        if self.table.load().nodes != table.nodes {
            let mut removed = std::mem::take(&mut *peers);
            for node in &table.nodes {
                let peer = removed.remove(&node.id).unwrap_or_else(|| self.start_peer(node));
                peer.set_address(&node.address);
                peers.insert(node.id.clone(), peer);
            }
            removed.values().for_each(|peer| peer.remove());
        }
        self.table.store(Arc::new(table));
    }

    fn start_peer(&self, node: &NodeRecord) -> Arc<TunnelPeer> {
        let peer = Arc::new(TunnelPeer::new(node, self.connector.clone(), self.tasks.child()));
        heartbeat::spawn(&peer);
        peer
    }

    pub(crate) fn peer(&self, id: &str) -> Option<Arc<TunnelPeer>> {
        self.peers.lock().get(id).cloned()
    }

    /// Performs the TLS handshake, and admits only the data planes of the cluster's nodes.
    pub(crate) async fn accept(
        &self,
        socket: TcpStream,
    ) -> io::Result<(TlsStream<TcpStream>, Arc<TunnelPeer>)> {
        let _permit = self.handshakes.try_acquire().map_err(io::Error::other)?;
        let mut stream = self.acceptor.accept(socket).await?;
        let certificate = stream.get_ref().1.peer_certificates().and_then(<[_]>::first);
        let name = certificate.and_then(common_name).unwrap_or_default();
        if let Some((NodePurpose::Tunnel, id)) = NodePurpose::parse(&name)
            && let Some(peer) = self.peer(id)
        {
            return Ok((stream, peer));
        }
        write_line(&mut stream, &format!("{REFUSED}the caller is not in its list of nodes"))
            .await?;
        Err(io::ErrorKind::PermissionDenied.into())
    }

    /// Returns the statistics of each node that this one has called.
    #[must_use]
    pub fn stats(&self) -> Vec<TunnelStats> {
        let peers = self.peers.lock();
        peers.values().map(|peer| peer.stats()).filter(|it| it.opened + it.failed > 0).collect()
    }
}

impl fmt::Debug for NodeTunnels {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("NodeTunnels").finish_non_exhaustive()
    }
}

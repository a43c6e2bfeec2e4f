//! Carries connections between the nodes of a cluster, each in its own mutual TLS connection.
//!
//! `docs/internals/nodes.md` describes the protocol.

mod heartbeat;
mod identities;
mod line;
mod peer;
mod stream;

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;
use std::{fmt, io};

use arc_swap::ArcSwap;
use parking_lot::Mutex;
use rustls::ServerConfig;
use rustls::pki_types::CertificateDer;
use rustls::server::Acceptor;
use serde::{Deserialize, Serialize};
use synod_crypto::{
    NodeCredentials, NodePurpose, common_name, hmac_sha256, mesh_peer, mesh_tls_name,
};
use synod_mesh::MeshIdentity;
use synod_nodes::NodeRecord;
use synod_routing::{EndpointPriority, TunnelTarget};
use synod_task::Tasks;
use tokio::net::TcpStream;
use tokio::sync::{Semaphore, watch};
use tokio::time::timeout;
use tokio_rustls::server::TlsStream;
use tokio_rustls::{LazyConfigAcceptor, TlsConnector};

use self::identities::MeshIdentities;
use crate::MeshCredentials;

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
/// The longest wait for the certificate of an instance that has just started.
const CERTIFICATE_TIMEOUT: Duration = Duration::from_secs(2);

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

/// The authenticated client of a tunnel.
pub(crate) struct TunnelCaller {
    pub(crate) peer: Arc<TunnelPeer>,
    /// The node's own identity, unless it presented a certificate of the mesh.
    pub(crate) identity: MeshIdentity,
    /// The service whose certificate this node presented instead of its own.
    pub(crate) service: Option<MeshIdentity>,
}

/// A node's TLS configuration, and its view of the other nodes.
pub struct NodeTunnels {
    listener_config: Arc<ServerConfig>,
    connector: TlsConnector,
    identities: watch::Sender<Arc<MeshIdentities>>,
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
            listener_config: credentials.listener_config()?,
            identities: watch::Sender::default(),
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

    /// Replaces the certificates for all later handshakes.
    pub(crate) fn set_identities(&self, credentials: &MeshCredentials) {
        let updated = self.identities.borrow().update(credentials);
        if let Some(updated) = updated {
            self.identities.send_replace(Arc::new(updated));
        }
    }

    /// Opens a tunnel with the certificate of `caller`, and expects that of `service`.
    pub(crate) async fn connect_as(
        &self,
        caller: &MeshIdentity,
        service: &MeshIdentity,
        peer: &TunnelPeer,
        target: &TunnelTarget,
    ) -> io::Result<UpstreamStream> {
        let mut identities = self.identities.subscribe();
        let _ =
            timeout(CERTIFICATE_TIMEOUT, identities.wait_for(|it| it.get(caller).is_some())).await;
        let config = identities.borrow().get(caller).map(|tls| tls.client.clone());
        let config = config.ok_or_else(|| {
            io::Error::other(format!(
                "this node has no certificate for {caller}; see `synod mesh ca status`"
            ))
        })?;
        peer.connect_with(&config.into(), mesh_tls_name(&peer.id, &service.spiffe_path()), target)
            .await
    }

    /// Returns the configuration for a TLS name, and the service that has the name.
    async fn select_config(
        &self,
        name: Option<String>,
    ) -> (Arc<ServerConfig>, Option<MeshIdentity>) {
        let node = || (self.listener_config.clone(), None);
        let Some(name) = name.filter(|name| NodePurpose::parse(name).is_none()) else {
            return node();
        };
        let (table, mut identities) = (self.table.load_full(), self.identities.subscribe());
        let is_known = |it: &Arc<MeshIdentities>| it.by_name(&table.own_id, &name).is_some();
        let _ = timeout(CERTIFICATE_TIMEOUT, identities.wait_for(is_known)).await;
        let identities = identities.borrow();
        let found = identities.by_name(&table.own_id, &name);
        found.map_or_else(node, |(service, tls)| (tls.server.clone(), Some(service.clone())))
    }

    /// Returns the holder of a verified certificate, if it is on one of the cluster's nodes.
    fn identify(
        &self,
        certificate: &CertificateDer<'_>,
        service: Option<MeshIdentity>,
    ) -> Option<TunnelCaller> {
        if service.is_some() {
            let holder = mesh_peer(certificate)?;
            let identity = MeshIdentity::from_spiffe_path(&holder.spiffe_path)?;
            return Some(TunnelCaller { peer: self.peer(&holder.node_id)?, identity, service });
        }
        let name = common_name(certificate)?;
        let (NodePurpose::Tunnel, id) = NodePurpose::parse(&name)? else { return None };
        let peer = self.peer(id)?;
        Some(TunnelCaller { identity: MeshIdentity::node(&peer.name), peer, service })
    }

    /// Performs the TLS handshake, and admits only the data planes of the cluster's nodes.
    pub(crate) async fn accept(
        &self,
        socket: TcpStream,
    ) -> io::Result<(TlsStream<TcpStream>, TunnelCaller)> {
        let _permit = self.handshakes.try_acquire().map_err(io::Error::other)?;
        let handshake = LazyConfigAcceptor::new(Acceptor::default(), socket).await?;
        let name = handshake.client_hello().server_name().map(str::to_owned);
        let (config, service) = self.select_config(name).await;
        let mut stream = handshake.into_stream(config).await?;
        let certificate = stream.get_ref().1.peer_certificates().and_then(<[_]>::first);
        if let Some(caller) = certificate.and_then(|it| self.identify(it, service)) {
            return Ok((stream, caller));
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

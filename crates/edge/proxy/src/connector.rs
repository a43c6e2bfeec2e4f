//! Connects to an endpoint, directly or through a tunnel.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use synod_mesh::MeshIdentity;
use synod_routing::{EndpointAddress, TunnelTarget};
use tokio::net::{TcpSocket, TcpStream};

use crate::node_tunnel::{PeerState, TunnelPeer, UpstreamStream};
use crate::pod_connector::PodConnector;
use crate::{NodeTunnels, ProxyOptions, descriptors};

pub(crate) struct EndpointConnector {
    pub(crate) address: EndpointAddress,
    peer: Option<Arc<TunnelPeer>>,
    tunnels: Option<Arc<NodeTunnels>>,
    pod: PodConnector,
    timeout: Duration,
}

impl EndpointConnector {
    pub(crate) fn new(address: EndpointAddress, options: &ProxyOptions) -> Self {
        let peer = match (&address, &options.tunnels) {
            (EndpointAddress::Tunnel(to), Some(tunnels)) => tunnels.peer(&to.node_id),
            _ => None,
        };
        let (tunnels, timeout) = (options.tunnels.clone(), options.connect_timeout);
        Self { address, peer, tunnels, pod: PodConnector::default(), timeout }
    }

    /// Returns the state of the endpoint's node or Pod, or `None` if it is on this machine.
    pub(crate) fn peer_state(&self) -> Option<PeerState> {
        match self.address {
            EndpointAddress::Pod(_) if self.pod.is_suspect() => Some(PeerState::Suspect),
            EndpointAddress::Pod(_) => Some(PeerState::Up),
            _ => self.peer.as_ref().map(|peer| peer.state()),
        }
    }

    pub(crate) fn may_reuse(&self, created_at: Instant) -> bool {
        match self.address {
            EndpointAddress::Pod(_) => self.pod.may_reuse(),
            _ => self.peer.as_ref().is_none_or(|peer| peer.may_reuse(created_at)),
        }
    }

    pub(crate) fn is_tunnel(&self) -> bool {
        matches!(self.address, EndpointAddress::Tunnel(_))
    }

    /// A tunnel presents the certificate of `caller`, or else the node's.
    pub(crate) async fn connect(
        &self,
        caller: Option<&MeshIdentity>,
    ) -> io::Result<UpstreamStream> {
        if let (Some(caller), Some(tunnels), Some(peer)) = (caller, &self.tunnels, &self.peer)
            && let EndpointAddress::Tunnel(to) = &self.address
            && let TunnelTarget::Instance { service, .. } = &to.target
            && let Some(service) = MeshIdentity::parse(service)
        {
            return Box::pin(tunnels.connect_as(caller, &service, peer, &to.target)).await;
        }
        match (&self.address, &self.peer) {
            (EndpointAddress::Direct(address), _) => {
                connect_direct(*address, self.timeout).await.map(UpstreamStream::Direct)
            }
            // Boxed to keep the future small for other endpoints.
            (EndpointAddress::Tunnel(to), Some(peer)) => Box::pin(peer.connect(&to.target)).await,
            (EndpointAddress::Pod(address), _) => {
                Box::pin(self.pod.connect(*address, self.timeout)).await.map(UpstreamStream::Direct)
            }
            (EndpointAddress::Tunnel(_), None) => Err(io::ErrorKind::HostUnreachable.into()),
        }
    }
}

/// Opens a connection with `TCP_NODELAY`.
pub(crate) async fn connect_direct(
    address: SocketAddr,
    timeout: Duration,
) -> io::Result<TcpStream> {
    let socket = if address.is_ipv4() { TcpSocket::new_v4()? } else { TcpSocket::new_v6()? };
    // Check before connecting, because many connects may be pending at once.
    descriptors::check_unreserved(&socket)?;
    let connection = async move {
        if !synod_netns::is_virtual(address.ip()) {
            return socket.connect(address).await;
        }
        drop(socket);
        // Boxed to keep the future small for other endpoints.
        Box::pin(synod_netns::connect(address)).await
    };
    let socket = tokio::time::timeout(timeout, connection).await;
    let socket = socket.map_err(|_| {
        io::Error::new(io::ErrorKind::TimedOut, format!("connection timed out after {timeout:?}"))
    })??;
    socket.set_nodelay(true)?;
    Ok(socket)
}

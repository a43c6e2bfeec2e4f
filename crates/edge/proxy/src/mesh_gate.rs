//! Relays one connection to one instance, and checks it for as long as it lasts.
//!
//! Connections from other nodes, and those to an instance's own address, are not routed. The gate
//! checks each request on an HTTP or gRPC port, and sets the caller's header. Each side's connection
//! ends with the other's, so callers can retry and drain as they do on a plain tunnel.

mod http1;
mod http2;

use std::io;
use std::net::{Ipv4Addr, SocketAddrV4};
use std::sync::Arc;

use http::Method;
use synod_mesh::Denial;
use synod_routing::{ErrorCause, UpstreamProtocol};
use synod_task::Tasks;
use tokio::io::{AsyncRead, AsyncWrite, copy_bidirectional};
use tokio::net::TcpStream;
use tokio::time::timeout;

use crate::client_stream::{ClientStream, ClientTransport};
use crate::mesh::{GuardedCall, Revocation, admit};
use crate::proxy_state::ProxyState;

/// An admitted connection.
pub(crate) struct MeshGate {
    proxy: Arc<ProxyState>,
    call: GuardedCall,
    protocol: UpstreamProtocol,
    /// The denial that audit mode has ignored.
    denial: Option<Denial>,
    /// False if the other node's data plane counts the calls that go through.
    pub(crate) is_counted: bool,
    pub(crate) is_encrypted: bool,
}

impl MeshGate {
    /// # Errors
    /// Fails if no rule allows the connection.
    pub(crate) fn open(
        proxy: &Arc<ProxyState>,
        call: GuardedCall,
        protocol: UpstreamProtocol,
    ) -> io::Result<Self> {
        let denial = proxy.mesh.admit(&call);
        let denial = denial
            .map_err(|_| io::Error::new(io::ErrorKind::PermissionDenied, call.denial_message()))?;
        let proxy = proxy.clone();
        Ok(Self { proxy, call, protocol, denial, is_counted: true, is_encrypted: false })
    }

    /// Returns when the connection ends. Cancelling `tasks` asks an HTTP/2 client to reconnect.
    pub(crate) async fn relay(
        self,
        mut client: ClientStream,
        mut upstream: TcpStream,
        tasks: &Tasks,
    ) -> io::Result<()> {
        let result = match self.protocol {
            UpstreamProtocol::Http1 => http1::relay(&self, &mut client, &mut upstream).await,
            UpstreamProtocol::Http2 => {
                return Box::pin(http2::relay(self, client, upstream, tasks)).await;
            }
            UpstreamProtocol::Tcp => self.copy(&mut client, &mut upstream).await,
        };
        // Truncated data must not look complete. TLS detects truncation by itself.
        result.inspect_err(|_| {
            synod_sys::socket::reset_on_close(&upstream);
            if let ClientTransport::Plain(socket) = &client.transport {
                synod_sys::socket::reset_on_close(socket);
            }
        })
    }

    /// Relays bytes without looking at them.
    pub(crate) async fn copy(
        &self,
        client: &mut (impl AsyncRead + AsyncWrite + Unpin),
        upstream: &mut (impl AsyncRead + AsyncWrite + Unpin),
    ) -> io::Result<()> {
        self.record_connection();
        tokio::select! {
            biased;
            () = self.revocation(self.call.clone()) => Err(io::ErrorKind::PermissionDenied.into()),
            result = copy_bidirectional(client, upstream) => result.map(drop),
        }
    }

    fn admit_request(&self, method: Method, path: &str) -> Result<GuardedCall, ErrorCause> {
        let call = self.call.clone().with_request(method, path);
        let (call, denial) = admit(&self.proxy.mesh, call)?;
        self.record(&call, denial.as_ref());
        Ok(call)
    }

    pub(crate) fn record_connection(&self) {
        self.record(&self.call, self.denial.as_ref());
    }

    fn record(&self, call: &GuardedCall, denial: Option<&Denial>) {
        if self.is_counted {
            self.proxy.mesh.record(call, denial, self.is_encrypted);
        }
    }

    fn revocation(&self, call: GuardedCall) -> Revocation {
        let is_counted = self.is_counted;
        self.proxy.mesh.wait_for_rules(move |mesh| match is_counted {
            true => mesh.admit(&call).is_err(),
            false => mesh.is_denied(&call),
        })
    }
}

/// Connects to a container of this node, which sees `caller` as the source.
pub(crate) async fn connect_local(
    proxy: &ProxyState,
    caller: Ipv4Addr,
    address: SocketAddrV4,
) -> io::Result<TcpStream> {
    let socket = timeout(proxy.options.connect_timeout, synod_netns::connect_as(caller, address));
    let socket = socket.await??;
    socket.set_nodelay(true).map(|()| socket)
}

//! Serves the tunnels of other nodes, and the connections of local containers to other nodes.

use std::io;
use std::net::{SocketAddr, SocketAddrV4};
use std::sync::Arc;
use std::time::Duration;

use synod_crypto::constant_time_eq;
use synod_mesh::IdentityKind;
use synod_netns::UplinkRequest;
use synod_routing::{TunnelTarget, UpstreamProtocol};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, copy_bidirectional};
use tokio::net::TcpStream;
use tokio::time::timeout;
use tokio_rustls::server::TlsStream;

use crate::client_stream::{ClientStream, ClientTransport};
use crate::coalesce::UpstreamSocket;
use crate::connector::connect_direct;
use crate::downstream::ListenerContext;
use crate::mesh::GuardedCall;
use crate::mesh_gate::{MeshGate, connect_local};
use crate::node_tunnel::{
    ACCEPTED, CONNECT, HEARTBEAT, NodeTunnels, PeerState, REFUSED, TunnelCaller, TunnelPeer,
    UPLINK_LISTENER, read_line, write_line,
};
use crate::pool::EndpointGuard;
use crate::proxy_state::ProxyState;

const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(5);
/// Ends the tunnels of a caller that has vanished, which may hold locks in a database.
const KEEPALIVE_IDLE: Duration = Duration::from_secs(5);

pub(crate) async fn serve(context: &ListenerContext, socket: TcpStream) {
    let Some(tunnels) = &context.proxy.options.tunnels else { return };
    let result = match &*context.listener {
        UPLINK_LISTENER => serve_shim(tunnels, socket).await,
        _ => serve_node(context, tunnels, socket).await,
    };
    if let Err(error) = result {
        tracing::debug!(%error, "a tunnel ended early");
    }
}

async fn serve_node(
    context: &ListenerContext,
    tunnels: &NodeTunnels,
    socket: TcpStream,
) -> io::Result<()> {
    synod_sys::socket::keep_alive(&socket, KEEPALIVE_IDLE)?;
    let (mut stream, caller) = timeout(HANDSHAKE_TIMEOUT, tunnels.accept(socket)).await??;
    let served = async {
        let request = timeout(HANDSHAKE_TIMEOUT, read_line(&mut stream)).await??;
        if request.starts_with(HEARTBEAT) && caller.service.is_none() {
            return echo(context, &mut stream).await;
        }
        let target = match dial(&context.proxy, tunnels, &caller, &request).await {
            Ok(target) => target,
            Err(error) => return write_line(&mut stream, &format!("{REFUSED}{error}")).await,
        };
        write_line(&mut stream, ACCEPTED).await?;
        let DialedTarget { socket, guard, gate } = target;
        if let Some(gate) = gate {
            let client =
                ClientStream { transport: ClientTransport::Tls(stream.into()), client: None };
            return Box::pin(gate.relay(client, socket, &context.accept_tasks)).await;
        }
        if guard.is_none() {
            return relay(&mut stream, socket).await;
        }
        // An HTTP server may respond and close before it has read the whole request.
        copy_bidirectional(&mut stream, &mut UpstreamSocket::new(socket)).await.map(drop)
    };
    tokio::select! {
        biased;
        () = caller.peer.tasks.cancelled() => Ok(()),
        result = served => result,
    }
}

/// Responds to heartbeats until this data plane retires, which tells the caller to move on.
async fn echo(context: &ListenerContext, stream: &mut TlsStream<TcpStream>) -> io::Result<()> {
    write_line(stream, ACCEPTED).await?;
    loop {
        let byte = tokio::select! {
            biased;
            () = context.accept_tasks.cancelled() => return Ok(()),
            byte = stream.read_u8() => byte?,
        };
        stream.write_u8(byte).await?;
        stream.flush().await?;
    }
}

struct DialedTarget {
    socket: TcpStream,
    /// Makes the drain of an HTTP or gRPC port's instance wait for the tunnel.
    guard: Option<EndpointGuard>,
    /// Set if the target is in the mesh.
    gate: Option<MeshGate>,
}

/// Connects to the target of `request`, if the caller may reach it.
async fn dial(
    proxy: &Arc<ProxyState>,
    tunnels: &NodeTunnels,
    caller: &TunnelCaller,
    request: &str,
) -> io::Result<DialedTarget> {
    let (table, limit) = (tunnels.table.load_full(), proxy.options.connect_timeout);
    match request.strip_prefix(CONNECT).and_then(TunnelTarget::parse) {
        Some(TunnelTarget::Container { app, address, caller: source }) => {
            let unknown = || io::Error::other("it has no such container for the caller");
            let containers =
                table.containers.get(&app).filter(|it| it.callers.contains(&caller.peer.id));
            let location = containers.and_then(|it| it.locations.get(address.ip()));
            location.filter(|(node, _)| *node == table.own_id).ok_or_else(unknown)?;
            let mesh = proxy.mesh.table.load_full();
            let mut gate = None;
            if mesh.apps.contains_key(&app) || caller.service.is_some() {
                let instance = mesh.instance(&app, *address.ip()).ok_or_else(unknown)?;
                let (port, protocol) = instance.port(address.port());
                gate = open_gate(proxy, caller, instance.identity.as_str(), &port, protocol)?;
            }
            Ok(DialedTarget {
                socket: connect_local(proxy, source, address).await?,
                guard: None,
                gate,
            })
        }
        Some(TunnelTarget::Instance { service, instance, port }) => {
            dial_instance(proxy, caller, &service, &instance, port).await
        }
        Some(TunnelTarget::Route { listener }) => {
            let address = tunnels.routes.load().get(&listener).copied();
            let address = address.filter(|_| caller.service.is_none());
            let address = address.ok_or(io::Error::other("it is not a gateway for this route"))?;
            Ok(DialedTarget {
                socket: connect_direct(address, limit).await?,
                guard: None,
                gate: None,
            })
        }
        None => Err(io::Error::other("it does not understand the request; upgrade it")),
    }
}

async fn dial_instance(
    proxy: &Arc<ProxyState>,
    caller: &TunnelCaller,
    service: &str,
    instance: &str,
    port: u16,
) -> io::Result<DialedTarget> {
    let not_ready = || io::Error::other("the instance is not ready on this port");
    let snapshot = proxy.snapshot.load_full();
    let has_port = |address: &SocketAddr| address.port() == port;
    let mut endpoints = snapshot.endpoints_of(service, instance).into_iter();
    let found = endpoints.find_map(|it| Some((it.pool.direct_address().filter(has_port)?, it)));
    let (address, endpoint) = found.ok_or_else(not_ready)?;
    let protocol = endpoint.pool.protocol();
    let mut gate = open_gate(proxy, caller, service, &endpoint.cluster.port, protocol)?;
    gate.iter_mut().for_each(|gate| gate.is_counted = false);
    let guard = endpoint.pool.track_request().ok_or_else(not_ready)?;
    let socket = connect_direct(address, proxy.options.connect_timeout).await;
    let socket = socket.inspect_err(|_| endpoint.report_failure())?;
    Ok(DialedTarget { socket, guard: (protocol != UpstreamProtocol::Tcp).then_some(guard), gate })
}

/// Checks a tunnel to `service` against the mesh's rules. Returns `None` if its app has none.
fn open_gate(
    proxy: &Arc<ProxyState>,
    caller: &TunnelCaller,
    service: &str,
    port: &str,
    protocol: UpstreamProtocol,
) -> io::Result<Option<MeshGate>> {
    let (table, identity) = (proxy.mesh.table.load(), &caller.identity);
    if caller.service.as_ref().is_some_and(|it| it.as_str() != service) {
        return Err(io::Error::other("the handshake was for another service"));
    }
    if !table.apps.contains_key(service.split('/').next().unwrap_or_default()) {
        return Ok(None);
    }
    // A certificate outlives its instance.
    let placement = (identity.name().to_owned(), caller.peer.id.clone());
    let app = identity.app().and_then(|app| table.apps.get(app));
    if identity.kind() == IdentityKind::Service
        && !app.is_some_and(|it| it.placements.contains(&placement))
    {
        return Err(io::Error::other(format!("the caller's node has no instance of {identity}")));
    }
    let call = GuardedCall::connection(identity.clone(), service, port, protocol);
    let mut gate = MeshGate::open(proxy, call, protocol)?;
    gate.is_encrypted = true;
    Ok(Some(gate))
}

async fn serve_shim(tunnels: &NodeTunnels, mut shim: TcpStream) -> io::Result<()> {
    let request = timeout(HANDSHAKE_TIMEOUT, UplinkRequest::read(&mut shim)).await??;
    if !constant_time_eq(request.token.as_bytes(), tunnels.uplink_token.as_bytes()) {
        return Err(io::ErrorKind::PermissionDenied.into());
    }
    for (peer, target) in remote_candidates(tunnels, &request) {
        if let Ok(mut tunnel) = peer.connect(&target).await {
            shim.write_u8(0).await?;
            return relay(&mut tunnel, shim).await;
        }
    }
    Ok(())
}

/// Returns the candidates in order of preference, up to the first that is on this node.
fn remote_candidates(
    tunnels: &NodeTunnels,
    request: &UplinkRequest,
) -> Vec<(Arc<TunnelPeer>, TunnelTarget)> {
    let table = tunnels.table.load();
    let located = request.candidates.iter().filter_map(|ip| {
        let (node, priority) = table.containers.get(&request.app)?.locations.get(ip)?;
        let peer = tunnels.peer(node);
        Some(((peer.as_ref().map_or(PeerState::Up, |peer| peer.state()), *priority), peer, *ip))
    });
    let mut located: Vec<_> = located.collect();
    located.sort_by_key(|(rank, ..)| *rank);
    let target = |ip| TunnelTarget::Container {
        app: request.app.clone(),
        address: SocketAddrV4::new(ip, request.port),
        caller: request.caller,
    };
    located.into_iter().map_while(|(_, peer, ip)| Some((peer?, target(ip)))).collect()
}

/// Resets `socket` if the tunnel breaks, so that truncated data does not look complete.
async fn relay(
    tunnel: &mut (impl AsyncRead + AsyncWrite + Unpin),
    mut socket: TcpStream,
) -> io::Result<()> {
    let result = copy_bidirectional(tunnel, &mut socket).await;
    result.map(drop).inspect_err(|_| synod_sys::socket::reset_on_close(&socket))
}

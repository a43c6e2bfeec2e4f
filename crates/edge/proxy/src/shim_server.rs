//! Takes over the outgoing connections of this node's meshed instances from their shims.

use std::io;
use std::net::{Ipv4Addr, SocketAddrV4, UdpSocket};
use std::sync::Arc;
use std::time::Duration;

use synod_mesh::{HostKind, MeshIdentity, OutsideHost};
use synod_netns::{MeshDestination, MeshRequest, MeshResponse, ShimConnection};
use synod_routing::{TunnelTarget, UpstreamProtocol};
use synod_task::{TaskKind, Tasks};
use tokio::net::{UnixListener, UnixStream};
use tokio::time::{sleep, timeout};

use crate::client_stream::ClientStream;
use crate::connector::connect_direct;
use crate::downstream::ListenerContext;
use crate::mesh::{GuardedCall, MeshInstance};
use crate::mesh_gate::{MeshGate, connect_local};
use crate::node_tunnel::{PeerState, UpstreamStream};
use crate::proxy_state::ProxyState;
use crate::serve::serve;
use crate::{descriptors, tunnel};

const CONNECTION_TASK: TaskKind = TaskKind::transient("mesh-connection").graceful();
const ACCEPT_BACKOFF: Duration = Duration::from_millis(50);
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);
/// The same as a shim's limit.
const OUTSIDE_TIMEOUT: Duration = Duration::from_secs(30);
/// The longest wait for the store to report an app or an instance that the agent already knows.
const TABLE_TIMEOUT: Duration = Duration::from_secs(2);

/// Never returns. The connections run under `tasks`, and `accept_tasks` is cancelled when the proxy
/// retires.
pub(crate) async fn accept_shims(
    listener: UnixListener,
    state: Arc<ProxyState>,
    listener_on_loopback: impl Fn(u16) -> Option<ListenerContext> + Clone + Send + 'static,
    accept_tasks: Tasks,
    tasks: Tasks,
) {
    loop {
        let accepted = listener.accept().await;
        match accepted.and_then(|(it, _)| descriptors::check_unreserved(&it).map(|()| it)) {
            Ok(shim) => {
                let (state, find) = (state.clone(), listener_on_loopback.clone());
                let served = serve_shim(shim, state, find, accept_tasks.clone(), tasks.clone());
                tasks.spawn(CONNECTION_TASK, async {
                    if let Err(error) = served.await {
                        tracing::debug!(%error, "a meshed instance's connection ended early");
                    }
                });
            }
            // Without free descriptors, an immediate retry would spin.
            Err(_) => sleep(ACCEPT_BACKOFF).await,
        }
    }
}

/// A shim repeats a request that gets no response.
async fn serve_shim(
    stream: UnixStream,
    state: Arc<ProxyState>,
    listener_on_loopback: impl FnOnce(u16) -> Option<ListenerContext>,
    accept_tasks: Tasks,
    tasks: Tasks,
) -> io::Result<()> {
    let (mut shim, request) = timeout(REQUEST_TIMEOUT, ShimConnection::read(stream)).await??;
    let listener = match request.destination {
        MeshDestination::Loopback { port } => listener_on_loopback(port),
        _ => None,
    };
    // A retired proxy has no listeners.
    if accept_tasks.is_cancelled() {
        return Ok(());
    }
    wait_until_known(&state, &request).await;
    let (is_meshed, is_unmeshed) = {
        let table = state.mesh.table.load();
        (table.apps.contains_key(&request.app), table.unmeshed_apps.contains(&request.app))
    };
    if !is_meshed {
        let response = if is_unmeshed { MeshResponse::Unmeshed } else { MeshResponse::Refuse };
        return shim.respond(response).await;
    }
    let caller = MeshIdentity::service(&request.app, &request.service);
    if let Some(listener) = listener {
        let context = ListenerContext { caller: Some(caller), ..listener };
        if !tunnel::may_connect(&context) {
            return shim.respond(MeshResponse::Refuse).await;
        }
        let (client, listener_tasks) = (shim.accept().await?, context.tasks.clone());
        listener_tasks.spawn(CONNECTION_TASK, serve(context, client));
        return Ok(());
    }
    tokio::select! {
        biased;
        () = tasks.cancelled() => Ok(()),
        result = relay(&state, shim, &request, caller, &accept_tasks) => result,
    }
}

async fn wait_until_known(proxy: &ProxyState, request: &MeshRequest) {
    let mut changes = proxy.mesh.table_changed.subscribe();
    let is_known = |(): &()| {
        let table = proxy.mesh.table.load();
        match (table.apps.get(&request.app), &request.destination) {
            (Some(app), MeshDestination::Instances { candidates, .. }) => {
                candidates.iter().any(|address| app.instances.contains_key(address))
            }
            (Some(_), _) => true,
            (None, _) => table.unmeshed_apps.contains(&request.app),
        }
    };
    let _ = timeout(TABLE_TIMEOUT, changes.wait_for(is_known)).await;
}

async fn relay(
    proxy: &Arc<ProxyState>,
    mut shim: ShimConnection,
    request: &MeshRequest,
    caller: MeshIdentity,
    accept_tasks: &Tasks,
) -> io::Result<()> {
    let connected = match &request.destination {
        MeshDestination::Instances { candidates, port } => {
            connect_instance(proxy, request, &caller, candidates, *port).await
        }
        MeshDestination::Loopback { port } => {
            let address = SocketAddrV4::new(Ipv4Addr::LOCALHOST, *port);
            let host = OutsideHost { address, names: &[], kind: HostKind::Loopback };
            // Audit mode must not open the host's ports to an image.
            let call = GuardedCall::outside(caller, &host, request.is_open_without_mesh);
            connect_outside(proxy, call, address).await
        }
        MeshDestination::Outside { address, names } => {
            let kind = host_kind(proxy, *address.ip(), names);
            let call =
                GuardedCall::outside(caller, &OutsideHost { address: *address, names, kind }, true);
            connect_outside(proxy, call, *address).await
        }
    };
    let Ok((gate, upstream)) = connected else { return shim.respond(MeshResponse::Refuse).await };
    let mut client = shim.accept().await?;
    client.set_nodelay(true)?;
    match upstream {
        UpstreamStream::Direct(upstream) => {
            gate.relay(ClientStream::plain(client), upstream, accept_tasks).await
        }
        // The instance's node checks the requests.
        mut tunnel @ UpstreamStream::Tunnel(..) => {
            let result = gate.copy(&mut client, &mut tunnel).await;
            result.inspect_err(|_| synod_sys::socket::reset_on_close(&client))
        }
    }
}

fn host_kind(proxy: &ProxyState, address: Ipv4Addr, names: &[String]) -> HostKind {
    let hosts = &proxy.mesh.table.load().node_hosts;
    let is_node = hosts.contains(&address.to_string())
        || names.iter().any(|name| hosts.contains(name))
        || is_own_address(address);
    if is_node { HostKind::Node } else { HostKind::Remote }
}

/// The kernel's source address for one of the machine's addresses is that address. This sends nothing.
fn is_own_address(address: Ipv4Addr) -> bool {
    let source = UdpSocket::bind((Ipv4Addr::UNSPECIFIED, 0))
        .and_then(|socket| socket.connect((address, 9)).and_then(|()| socket.local_addr()));
    source.is_ok_and(|source| source.ip() == address)
}

async fn connect_outside(
    proxy: &Arc<ProxyState>,
    call: GuardedCall,
    address: SocketAddrV4,
) -> io::Result<(MeshGate, UpstreamStream)> {
    let gate = MeshGate::open(proxy, call, UpstreamProtocol::Tcp)?;
    let socket = connect_direct(address.into(), OUTSIDE_TIMEOUT).await;
    // An audit must also report the calls to a target that is down.
    let socket = socket.inspect_err(|_| gate.record_connection())?;
    Ok((gate, UpstreamStream::Direct(socket)))
}

/// Connects to the first candidate that accepts, in the order in which requests would choose.
async fn connect_instance(
    proxy: &Arc<ProxyState>,
    request: &MeshRequest,
    caller: &MeshIdentity,
    candidates: &[Ipv4Addr],
    port: u16,
) -> io::Result<(MeshGate, UpstreamStream)> {
    let (table, tunnels) = (proxy.mesh.table.load_full(), proxy.options.tunnels.as_deref());
    let peer = |instance: &MeshInstance| tunnels?.peer(instance.remote_node.as_ref()?);
    let known = candidates.iter().filter_map(|it| Some((*it, table.instance(&request.app, *it)?)));
    let mut known: Vec<_> = known.collect();
    known.sort_by_cached_key(|(_, it)| {
        (peer(it).map_or(PeerState::Up, |it| it.state()), it.priority)
    });
    let mut failed = None;
    for (address, instance) in known {
        let (address, (name, protocol)) = (SocketAddrV4::new(address, port), instance.port(port));
        let call =
            GuardedCall::connection(caller.clone(), instance.identity.as_str(), &name, protocol);
        let mut gate = MeshGate::open(proxy, call, protocol)?;
        gate.is_counted = instance.remote_node.is_none();
        let stream = match tunnels.zip(peer(instance)) {
            Some((tunnels, peer)) => {
                let app = request.app.clone();
                let target = TunnelTarget::Container { app, address, caller: request.caller };
                tunnels.connect_as(caller, &instance.identity, &peer, &target).await
            }
            None => connect_local(proxy, request.caller, address).await.map(UpstreamStream::Direct),
        };
        if let Ok(stream) = stream {
            return Ok((gate, stream));
        }
        gate.is_counted = true;
        failed = Some(gate);
    }
    failed.iter().for_each(MeshGate::record_connection);
    Err(io::ErrorKind::ConnectionRefused.into())
}

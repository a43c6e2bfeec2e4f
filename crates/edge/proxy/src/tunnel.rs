//! Relays raw bytes for upgraded connections and TCP listeners.

use std::future::pending;
use std::net::IpAddr;

use hyper::upgrade::OnUpgrade;
use hyper_util::rt::TokioIo;
use synod_mesh::MeshIdentity;
use synod_routing::{AddressFilter, ClusterIndex, ErrorCause, ListenerConfig, TcpRoute};
use synod_task::{TaskKind, Tasks};
use tokio::io::{Interest, Ready, copy_bidirectional};
use tokio::net::TcpStream;

use crate::counted_attempt::CountedAttempt;
use crate::downstream::ListenerContext;
use crate::hold::{AttemptError, HoldWaiter};
use crate::mesh::{MeshPass, Revocation};
use crate::node_tunnel::UpstreamStream;
use crate::pool::CheckoutError;
use crate::snapshot::ConfigSnapshot;

const TUNNEL_TASK: TaskKind = TaskKind::transient("proxy-tunnel");

/// Spawns a task that relays between two connections once both have switched protocols.
pub(crate) fn spawn(
    tasks: &Tasks,
    client: OnUpgrade,
    endpoint: OnUpgrade,
    revocation: Option<Revocation>,
    guards: impl Send + 'static,
) {
    tasks.spawn(TUNNEL_TASK, async move {
        let _guards = guards;
        // Either side may vanish before the switch is complete; the other is then closed.
        let (Ok(client), Ok(endpoint)) = tokio::join!(client, endpoint) else { return };
        let (mut client, mut endpoint) = (TokioIo::new(client), TokioIo::new(endpoint));
        // Tunnel errors concern only the two peers.
        tokio::select! {
            biased;
            () = revoked(revocation) => {}
            _ = copy_bidirectional(&mut client, &mut endpoint) => {}
        }
    });
}

async fn revoked(revocation: Option<Revocation>) {
    match revocation {
        Some(revocation) => revocation.await,
        None => pending().await,
    }
}

/// Relays between a TCP client and an endpoint. The client waits while the only instance is
/// replaced. If no endpoint is available, the connection is closed, since TCP has no error
/// response.
pub(crate) async fn relay(context: &ListenerContext, client: &mut TcpStream, peer: IpAddr) {
    let Some((mut endpoint, pass)) = connect_any(context, client, peer).await else { return };
    let is_tunnel = matches!(endpoint, UpstreamStream::Tunnel(..));
    pass.iter().for_each(|pass| pass.record(is_tunnel));
    let is_truncated = tokio::select! {
        biased;
        () = revoked(pass.map(|pass| pass.revocation())) => true,
        result = copy_bidirectional(client, &mut endpoint) => result.is_err() && is_tunnel,
    };
    if is_truncated {
        // Truncated data must not look complete.
        synod_sys::socket::reset_on_close(&*client);
    }
}

/// Returns `false` if the mesh denies a connection to a TCP listener, which can then be refused
/// before it is established.
pub(crate) fn may_connect(context: &ListenerContext) -> bool {
    let snapshot = context.proxy.snapshot.load();
    match snapshot.config.listener(&context.listener) {
        Some(&ListenerConfig::Tcp(cluster)) => admit_to_mesh(context, &snapshot, cluster).is_ok(),
        _ => true,
    }
}

fn admit_to_mesh(
    context: &ListenerContext,
    snapshot: &ConfigSnapshot,
    cluster: ClusterIndex,
) -> Result<Option<Box<MeshPass>>, ErrorCause> {
    let cluster = snapshot.config.cluster(cluster);
    let (app, service) = cluster.service.split_once('/').unwrap_or_default();
    // The cluster of a route that a gateway node serves has the route's name as its port.
    let route = snapshot.config.tcp_route(&context.listener).map(|route| &*route.spec.name);
    let route = route.or(service.is_empty().then_some(&cluster.port));
    let mut pass = MeshPass::enter(&context.proxy.mesh, context.caller.as_ref(), app, route)?;
    pass.iter_mut().try_for_each(|pass| pass.admit(cluster, None))?;
    Ok(pass)
}

async fn connect_any(
    context: &ListenerContext,
    client: &TcpStream,
    peer: IpAddr,
) -> Option<(UpstreamStream, Option<Box<MeshPass>>)> {
    let proxy = &context.proxy;
    let mut waiter = proxy.hold_queue.waiter(&context.tasks);
    waiter.is_public = context.public.is_some();
    loop {
        let snapshot = proxy.snapshot.load_full();
        let Some(&ListenerConfig::Tcp(cluster)) = snapshot.config.listener(&context.listener)
        else {
            return None;
        };
        if snapshot.config.tcp_route(&context.listener).is_some_and(|route| !admits(route, peer)) {
            tracing::debug!(%peer, "the route does not allow the client's address");
            return None;
        }
        let Ok(pass) = admit_to_mesh(context, &snapshot, cluster) else {
            synod_sys::socket::reset_on_close(client);
            return None;
        };
        let caller = pass.as_ref().and_then(|pass| pass.certificate());
        let AttemptError { cause, retry } =
            match try_endpoints(&snapshot, cluster, caller, &waiter).await {
                Ok(endpoint) => return Some((endpoint, pass)),
                Err(error) => error,
            };
        if !waiter.wait_for_retry(snapshot.generation, retry).await {
            tracing::debug!(%cause, "no endpoint for a connection");
            return None;
        }
        if has_disconnected(client).await {
            return None;
        }
    }
}

/// Applies the route's address lists. An invalid list admits nobody.
fn admits(route: &TcpRoute, peer: IpAddr) -> bool {
    AddressFilter::new(&route.spec.policies).is_ok_and(|filter| filter.permits(peer))
}

/// Returns whether a held client has closed its side. Clients that time out keep reconnecting, and
/// their dead connections would otherwise pile up at the next instance.
async fn has_disconnected(client: &TcpStream) -> bool {
    tokio::select! {
        biased;
        ready = client.ready(Interest::READABLE) => ready.is_ok_and(Ready::is_read_closed),
        () = std::future::ready(()) => false,
    }
}

/// Returns a connection to the first endpoint that accepts one.
async fn try_endpoints(
    snapshot: &ConfigSnapshot,
    cluster: ClusterIndex,
    caller: Option<&MeshIdentity>,
    waiter: &HoldWaiter<'_>,
) -> Result<UpstreamStream, AttemptError> {
    let (choice, mut tried) = (snapshot.choose_version(cluster, None), Vec::new());
    loop {
        let picked = snapshot.pick(cluster, choice, &tried)?;
        waiter.wait_for_turn().await;
        let error = match picked.pool.connector.connect(caller).await {
            Ok(endpoint) => {
                CountedAttempt::count_connection(&picked, false);
                return Ok(endpoint);
            }
            Err(error) => CheckoutError::Connect(error),
        };
        if picked.pool.is_at_fault(&error) {
            CountedAttempt::count_connection(&picked, true);
        }
        tracing::debug!(instance = picked.instance, %error, "skipping endpoint");
        tried.push(picked.index);
        if tried.len() >= snapshot.candidate_count(cluster, choice) {
            return Err(picked.connect_failed(error.to_string()));
        }
    }
}

//! Relays raw bytes for upgraded connections and TCP listeners.

use std::net::IpAddr;

use hyper::upgrade::OnUpgrade;
use hyper_util::rt::TokioIo;
use synod_routing::{AddressFilter, ClusterIndex, ListenerConfig, TcpRoute};
use synod_task::{TaskKind, Tasks};
use tokio::io::{Interest, Ready, copy_bidirectional};
use tokio::net::TcpStream;

use crate::downstream::ListenerContext;
use crate::hold::{AttemptError, HoldWaiter};
use crate::node_tunnel::UpstreamStream;
use crate::snapshot::ConfigSnapshot;

const TUNNEL_TASK: TaskKind = TaskKind::transient("proxy-tunnel");

/// Spawns a task that relays between two connections once both have switched protocols.
pub(crate) fn spawn(
    tasks: &Tasks,
    client: OnUpgrade,
    endpoint: OnUpgrade,
    guards: impl Send + 'static,
) {
    tasks.spawn(TUNNEL_TASK, async move {
        let _guards = guards;
        // Either side may vanish before the switch is complete; the other is then closed.
        let (Ok(client), Ok(endpoint)) = tokio::join!(client, endpoint) else { return };
        let (mut client, mut endpoint) = (TokioIo::new(client), TokioIo::new(endpoint));
        // Tunnel errors concern only the two peers.
        let _ = copy_bidirectional(&mut client, &mut endpoint).await;
    });
}

/// Relays between a TCP client and an endpoint. The client waits while the only instance is
/// replaced. If no endpoint is available, the connection is closed, since TCP has no error
/// response.
pub(crate) async fn relay(context: &ListenerContext, client: &mut TcpStream, peer: IpAddr) {
    let Some(mut endpoint) = connect_any(context, client, peer).await else { return };
    let is_broken = copy_bidirectional(client, &mut endpoint).await.is_err();
    if is_broken && matches!(endpoint, UpstreamStream::Tunnel(..)) {
        // Truncated data must not look complete.
        synod_sys::socket::reset_on_close(&*client);
    }
}

async fn connect_any(
    context: &ListenerContext,
    client: &TcpStream,
    peer: IpAddr,
) -> Option<UpstreamStream> {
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
        let AttemptError { cause, retry } = match try_endpoints(&snapshot, cluster, &waiter).await {
            Ok(endpoint) => return Some(endpoint),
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
    waiter: &HoldWaiter<'_>,
) -> Result<UpstreamStream, AttemptError> {
    let mut tried = Vec::new();
    loop {
        let picked = snapshot.pick(cluster, &tried)?;
        waiter.wait_for_turn().await;
        let error = match picked.pool.connector.connect().await {
            Ok(endpoint) => return Ok(endpoint),
            Err(error) => error,
        };
        tracing::debug!(instance = picked.instance, %error, "skipping endpoint");
        tried.push(picked.index);
        if tried.len() >= picked.cluster.endpoints.len() {
            return Err(picked.connect_failed(error.to_string()));
        }
    }
}

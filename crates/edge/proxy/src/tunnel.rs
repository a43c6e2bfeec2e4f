//! Bytes from one connection to another, unread: upgraded connections and TCP listeners.

use hyper::upgrade::OnUpgrade;
use hyper_util::rt::TokioIo;
use synod_routing::{ClusterIndex, ListenerConfig};
use synod_task::{TaskKind, Tasks};
use tokio::io::{Interest, Ready, copy_bidirectional};
use tokio::net::TcpStream;

use crate::Options;
use crate::counters::Held;
use crate::downstream::Entrance;
use crate::hold::{Failed, Wait};
use crate::pool::connect;
use crate::snapshot::Snapshot;

const TUNNEL: TaskKind = TaskKind::transient("proxy-tunnel");

/// Joins two connections once both have switched protocols.
pub(crate) fn join(tasks: &Tasks, client: OnUpgrade, endpoint: OnUpgrade, held: Held) {
    tasks.spawn(TUNNEL, async move {
        let _held = held;
        // Either side may vanish before the switch is complete; the other is then closed.
        let (Ok(client), Ok(endpoint)) = tokio::join!(client, endpoint) else { return };
        let (mut client, mut endpoint) = (TokioIo::new(client), TokioIo::new(endpoint));
        // How a tunnel ends is between its ends.
        let _ = copy_bidirectional(&mut client, &mut endpoint).await;
    });
}

/// Copies a TCP client's bytes to an endpoint and back. Without one the client is closed, which is
/// all that bytes can say; while the only one is replaced the client waits.
pub(crate) async fn relay(entrance: &Entrance, mut client: TcpStream) {
    let Some(mut endpoint) = connect_any(entrance, &client).await else { return };
    let _ = copy_bidirectional(&mut client, &mut endpoint).await;
}

async fn connect_any(entrance: &Entrance, client: &TcpStream) -> Option<TcpStream> {
    let shared = &entrance.shared;
    let mut wait = shared.hold.wait(&entrance.tasks);
    loop {
        let snapshot = shared.snapshot.load_full();
        let Some(&ListenerConfig::Tcp(cluster)) = snapshot.config.listener(&entrance.listener)
        else {
            return None;
        };
        let Failed { cause, hope } =
            match try_each(&snapshot, cluster, &shared.options, &wait).await {
                Ok(endpoint) => return Some(endpoint),
                Err(vain) => vain,
            };
        if !wait.is_worth_it(snapshot.number, hope).await {
            tracing::debug!(%cause, "no endpoint for a connection");
            return None;
        }
        if has_left(client).await {
            return None;
        }
    }
}

/// Whether a client that waits has closed its side. Those that lose patience come again and again, and all
/// that had left would stand before the next instance, too.
async fn has_left(client: &TcpStream) -> bool {
    tokio::select! {
        biased;
        ready = client.ready(Interest::READABLE) => ready.is_ok_and(Ready::is_read_closed),
        () = std::future::ready(()) => false,
    }
}

/// A connection to the first endpoint that takes one.
async fn try_each(
    snapshot: &Snapshot,
    cluster: ClusterIndex,
    options: &Options,
    wait: &Wait<'_>,
) -> Result<TcpStream, Failed> {
    let mut left = snapshot.config.cluster(cluster).endpoints.len();
    loop {
        let picked = snapshot.pick(cluster)?;
        wait.turn().await;
        let error = match connect(picked.bucket.address(), options.connect_timeout).await {
            Ok(endpoint) => return Ok(endpoint),
            Err(error) => error,
        };
        tracing::debug!(instance = picked.instance, %error, "endpoint passed over");
        left = left.saturating_sub(1);
        if left == 0 {
            return Err(picked.refused(error.to_string()));
        }
    }
}

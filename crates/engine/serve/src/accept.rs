//! The one loop that accepts.

use std::sync::Arc;
use std::time::Duration;

use synod_task::{TaskKind, Tasks};

use crate::listener::AcceptedClient;
use crate::metrics::ConnectionCounters;
use crate::{ConnectionLimit, Front, FrontListener};

/// A pause after the system gave no connection, which is mostly for want of descriptors: a moment later
/// there may be some.
const ACCEPT_BACKOFF: Duration = Duration::from_millis(100);

/// Accepts connections for ever, each as a task of its own.
pub(crate) async fn accept(
    listener: FrontListener,
    limit: ConnectionLimit,
    counters: Arc<ConnectionCounters>,
    front: Arc<dyn Front>,
    tasks: Tasks,
) {
    let kind = TaskKind::transient(counters.front).graceful();
    loop {
        let client = match listener.accept().await {
            Ok(client) => client,
            Err(error) => {
                counters.warn("no connection can be accepted", Some(error));
                tokio::time::sleep(ACCEPT_BACKOFF).await;
                continue;
            }
        };
        let (permit, front) = (limit.acquire(&counters).await, front.clone());
        // Clients keep thousands of connections, so a task holds no more than it needs to the end.
        match client {
            AcceptedClient::Plain(connection) => {
                tasks.spawn(kind, async move {
                    front.serve(connection).await;
                    drop(permit);
                });
            }
            AcceptedClient::Encrypted { socket, is_local, tls } => {
                let handshake =
                    Box::pin(tls.handshake(socket, is_local, counters.clone(), tasks.clone()));
                tasks.spawn(kind, async move {
                    match handshake.await {
                        Ok(connection) => front.serve(connection).await,
                        Err(Some(event)) => permit.counters.record(event),
                        Err(None) => {}
                    }
                });
            }
        }
    }
}

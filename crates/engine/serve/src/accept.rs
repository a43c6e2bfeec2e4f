//! The accept loop of all fronts.

use std::sync::Arc;
use std::time::Duration;

use synod_task::{TaskKind, Tasks};

use crate::listener::AcceptedClient;
use crate::metrics::ConnectionCounters;
use crate::{ConnectionLimit, Front, FrontListener};

/// The delay after an accept error, which is usually a temporary lack of file descriptors.
const ACCEPT_BACKOFF: Duration = Duration::from_millis(100);

/// Accepts connections forever, and spawns a task for each.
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
                counters.warn("failed to accept a connection", Some(error));
                tokio::time::sleep(ACCEPT_BACKOFF).await;
                continue;
            }
        };
        let (permit, front) = (limit.acquire(&counters).await, front.clone());
        // There may be thousands of connections, so each task keeps only the state that it needs.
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

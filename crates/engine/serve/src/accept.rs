//! The one loop that accepts.

use std::sync::Arc;
use std::time::Duration;

use synod_task::{TaskKind, Tasks};

use crate::listener::Client;
use crate::metrics::Counts;
use crate::{Front, Listener, Room};

/// A pause after the system gave no connection, which is mostly for want of descriptors: a moment later
/// there may be some.
const PAUSE: Duration = Duration::from_millis(100);

/// Accepts connections for ever, each as a task of its own.
pub(crate) async fn accept(
    listener: Listener,
    room: Room,
    counts: Arc<Counts>,
    front: Arc<dyn Front>,
    tasks: Tasks,
) {
    let kind = TaskKind::errand(counts.front).waits();
    loop {
        let client = match listener.accept().await {
            Ok(client) => client,
            Err(error) => {
                counts.warn("no connection can be accepted", Some(error));
                tokio::time::sleep(PAUSE).await;
                continue;
            }
        };
        let (place, front) = (room.enter(&counts).await, front.clone());
        // Clients keep thousands of connections, so a task holds no more than it needs to the end.
        match client {
            Client::Plain(connection) => {
                tasks.spawn(kind, async move {
                    front.serve(connection).await;
                    drop(place);
                });
            }
            Client::Encrypted { socket, is_local, tls } => {
                let agreed =
                    Box::pin(tls.shake_hands(socket, is_local, counts.clone(), tasks.clone()));
                tasks.spawn(kind, async move {
                    match agreed.await {
                        Ok(connection) => front.serve(connection).await,
                        Err(Some(refused)) => place.counts.add(refused),
                        Err(None) => {}
                    }
                });
            }
        }
    }
}

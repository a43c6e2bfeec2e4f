//! Forwards watch batches from the core to a client.
//!
//! The core sends one batch per *credit*. A credit is granted only when the client's channel has a
//! free slot, so batches never pile up for a slow client.

use synod_store::{Error, WatchBatch};
use tokio::sync::mpsc;

use crate::core_thread::mailbox::{CoreMessage, WatchHandle};
use crate::watch_registry::WatchRegistration;

/// Forwards batches until either side closes. Dropping the future closes the watch.
pub(crate) async fn run(
    mut watch: WatchHandle,
    watcher: mpsc::Sender<Result<WatchBatch, Error>>,
    _registration: WatchRegistration,
) {
    while let Ok(permit) = watcher.reserve().await {
        watch.mailbox.send_inline(CoreMessage::WatchCredit(watch.id));
        let batch = tokio::select! {
            // Check for a closed receiver first, since it needs no more batches.
            biased;
            () = watcher.closed() => return,
            batch = watch.batches.recv() => batch,
        };
        match batch {
            Some(Ok(batch)) => permit.send(Ok(batch)),
            Some(Err(error)) => return permit.send(Err(error)),
            None => return,
        }
    }
}

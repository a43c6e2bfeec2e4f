//! From the core thread to a watcher: one batch for each place the watcher has free.

use synod_store::{Error, WatchBatch};
use tokio::sync::mpsc;

use crate::core_thread::mailbox::{CoreMessage, WatchHandle};
use crate::watch_registry::WatchRegistration;

/// Moves batches until either end is gone. Dropping the future closes the watch.
pub(crate) async fn run(
    mut watch: WatchHandle,
    watcher: mpsc::Sender<Result<WatchBatch, Error>>,
    _registration: WatchRegistration,
) {
    while let Ok(permit) = watcher.reserve().await {
        watch.mailbox.send_inline(CoreMessage::WatchCredit(watch.id));
        let batch = tokio::select! {
            // In this order, because a watcher that is gone wants nothing.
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

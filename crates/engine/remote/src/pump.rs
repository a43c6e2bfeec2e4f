//! Forwards a stream's parts from the connection task to the reader, with backpressure.

use synod_store::Error;
use tokio::sync::mpsc;

use crate::link::LinkCommand;

/// Forwards parts until either side closes. Notifies the connection task of each consumed part, so
/// that it grants more credit, and of a dropped reader.
pub(crate) async fn run<T>(
    id: u64,
    mut parts: mpsc::Receiver<Result<T, Error>>,
    reader: mpsc::Sender<Result<T, Error>>,
    commands: mpsc::UnboundedSender<LinkCommand>,
) {
    // Sending fails only if the client has shut down.
    let notify = |command| drop(commands.send(command));
    loop {
        let part = tokio::select! {
            // Check for a dropped reader first, since it needs no more parts.
            biased;
            () = reader.closed() => return notify(LinkCommand::Dropped(id)),
            part = parts.recv() => part,
        };
        let Some(part) = part else { return };
        let has_failed = part.is_err();
        if reader.send(part).await.is_err() {
            return notify(LinkCommand::Dropped(id));
        }
        if has_failed {
            return;
        }
        notify(LinkCommand::Consumed(id));
    }
}

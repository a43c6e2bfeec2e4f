//! From the connection to the reader of a flow, one part for each place that the reader has free.

use synod_store::Error;
use tokio::sync::mpsc;

use crate::link::LinkCommand;

/// Moves parts until either end is gone, and says so when it is the reader.
pub(crate) async fn run<T>(
    id: u64,
    mut parts: mpsc::Receiver<Result<T, Error>>,
    reader: mpsc::Sender<Result<T, Error>>,
    commands: mpsc::UnboundedSender<LinkCommand>,
) {
    // When the client is gone there is nobody to tell.
    let notify = |command| drop(commands.send(command));
    loop {
        let part = tokio::select! {
            // In this order, because a reader that is gone wants nothing.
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

//! Watches and snapshots: parts that leave when the client has room for them.

use std::sync::Arc;

use futures_util::future::AbortHandle;
use synod_remote::wire::ToClient;
use synod_store::{Bytes, Error, Event, Watch, WatchBatch};
use tokio::sync::{Semaphore, mpsc};

/// Events are sent in messages of about so many bytes, however many one revision has.
const EVENTS_BYTES: usize = 256 << 10;

/// Credit that a client may have given and not used. It has no use for more.
const CREDIT_MAX: usize = 1024;

/// Where the parts come from.
pub(crate) enum OutgoingStream {
    Snapshot(mpsc::Receiver<Result<Bytes, Error>>),
    Watch(Watch),
}

/// A part, or the end.
pub(crate) enum StreamPart {
    Batch(WatchBatch),
    Bytes(Bytes),
    End(Option<Error>),
}

impl OutgoingStream {
    /// The next part, once there is credit for it.
    pub(crate) async fn next(&mut self, credit: &Semaphore) -> StreamPart {
        credit.acquire().await.expect("it is never closed").forget();
        match self {
            Self::Snapshot(parts) => match parts.recv().await {
                Some(Ok(bytes)) => StreamPart::Bytes(bytes),
                Some(Err(error)) => StreamPart::End(Some(error)),
                None => StreamPart::End(None),
            },
            Self::Watch(watch) => match watch.next().await {
                Ok(batch) => StreamPart::Batch(batch),
                Err(error) => StreamPart::End(Some(error)),
            },
        }
    }
}

/// The client's end of a flow. Dropping it ends the flow.
pub(crate) struct StreamHandle {
    pub(crate) credit: Arc<Semaphore>,
    pub(crate) abort: AbortHandle,
}

impl StreamHandle {
    /// Lets so many more parts through. Answers whether the client may have that many.
    pub(crate) fn add_credit(&self, parts: u32) -> bool {
        let is_allowed = self.credit.available_permits() + parts as usize <= CREDIT_MAX;
        if is_allowed {
            self.credit.add_permits(parts as usize);
        }
        is_allowed
    }
}

impl Drop for StreamHandle {
    fn drop(&mut self) {
        self.abort.abort();
    }
}

/// The messages of a batch.
pub(crate) fn split_batch(id: u64, batch: WatchBatch) -> Vec<ToClient> {
    let WatchBatch { events, revision } = batch;
    let mut messages = Vec::new();
    let (mut part, mut bytes) = (Vec::new(), 0);
    for event in events {
        bytes += weight(&event);
        part.push(event);
        if bytes >= EVENTS_BYTES {
            messages.push(ToClient::Events {
                id,
                events: std::mem::take(&mut part),
                revision: None,
            });
            bytes = 0;
        }
    }
    messages.push(ToClient::Events { id, events: part, revision: Some(revision) });
    messages
}

fn weight(event: &Event) -> usize {
    let weight = event.kv.weight() + event.prev.as_ref().map_or(0, |prev| prev.weight());
    usize::try_from(weight).expect("it is in memory")
}

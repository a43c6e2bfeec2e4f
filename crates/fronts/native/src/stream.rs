//! Watch and snapshot streams with credit-based flow control.

use std::sync::Arc;

use futures_util::future::AbortHandle;
use synod_remote::wire::ToClient;
use synod_store::{Bytes, Error, Event, Watch, WatchBatch};
use tokio::sync::{Semaphore, mpsc};

/// The approximate size of an events message. A larger revision is split.
const EVENTS_BYTES: usize = 256 << 10;

/// Maximum unused credit per stream.
const CREDIT_MAX: usize = 1024;

/// The source of a stream's parts.
pub(crate) enum OutgoingStream {
    Snapshot(mpsc::Receiver<Result<Bytes, Error>>),
    Watch(Watch),
}

pub(crate) enum StreamPart {
    Batch(WatchBatch),
    Bytes(Bytes),
    End(Option<Error>),
}

impl OutgoingStream {
    /// Waits for credit, then returns the next part.
    pub(crate) async fn next(&mut self, credit: &Semaphore) -> StreamPart {
        credit.acquire().await.expect("the semaphore is never closed").forget();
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

/// Holds a stream's credit. Dropping it cancels the stream.
pub(crate) struct StreamHandle {
    pub(crate) credit: Arc<Semaphore>,
    pub(crate) abort: AbortHandle,
}

impl StreamHandle {
    /// Adds credit for `parts` more parts. Returns `false` if that would exceed the limit.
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

/// Splits a watch batch into messages.
pub(crate) fn split_batch(id: u64, batch: WatchBatch) -> Vec<ToClient> {
    let WatchBatch { events, revision } = batch;
    let mut messages = Vec::new();
    let (mut part, mut bytes) = (Vec::new(), 0);
    for event in events {
        bytes += event_bytes(&event);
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

fn event_bytes(event: &Event) -> usize {
    let weight = event.kv.weight() + event.prev.as_ref().map_or(0, |prev| prev.weight());
    usize::try_from(weight).expect("an in-memory size fits in usize")
}

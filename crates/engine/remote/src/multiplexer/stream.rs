//! The client side of a watch or snapshot stream, whose parts follow the call's response.

use std::sync::Arc;

use synod_base::{Bytes, Revision};
use synod_store::{Error, Event, WatchBatch, WatchRequest};
use tokio::sync::mpsc::{self, error::TrySendError};

use super::BadConnectionError;
use super::progress::{StreamProgress, WINDOW};
use crate::wire::NativeCall;

/// Fits a full window of parts and a final error.
pub(crate) const QUEUE_CAPACITY: usize = WINDOW as usize + 1;

/// Delivers received parts to the reader's queue.
#[derive(Debug)]
pub(crate) struct IncomingStream {
    sink: StreamSink,
    progress: StreamProgress,
}

#[derive(Debug)]
enum StreamSink {
    Snapshot(mpsc::Sender<Result<Bytes, Error>>),
    Watch {
        request: WatchRequest,
        /// The events of a batch that is not yet complete.
        partial: Vec<Arc<Event>>,
        batches: mpsc::Sender<Result<WatchBatch, Error>>,
    },
}

impl IncomingStream {
    pub(crate) fn snapshot(parts: mpsc::Sender<Result<Bytes, Error>>) -> Self {
        Self { sink: StreamSink::Snapshot(parts), progress: StreamProgress::new(None) }
    }

    pub(crate) fn watch(
        request: WatchRequest,
        batches: mpsc::Sender<Result<WatchBatch, Error>>,
    ) -> Self {
        let progress = StreamProgress::new(request.from);
        Self { sink: StreamSink::Watch { request, partial: Vec::new(), batches }, progress }
    }

    /// Returns the call that starts or resumes the stream.
    pub(super) fn call(&self) -> NativeCall {
        match &self.sink {
            StreamSink::Snapshot(_) => NativeCall::Snapshot,
            StreamSink::Watch { request, .. } => NativeCall::Watch(WatchRequest {
                from: self.progress.next_revision(),
                ..request.clone()
            }),
        }
    }

    /// See [`StreamProgress::on_started`].
    pub(super) fn on_started(&mut self, start: Option<Revision>) -> u32 {
        self.progress.on_started(start)
    }

    /// See [`StreamProgress::on_resumed`].
    pub(super) fn on_resumed(&mut self, start: Revision) -> Option<u32> {
        self.progress.on_resumed(start)
    }

    /// See [`StreamProgress::on_consumed`].
    pub(super) fn on_consumed(&mut self) -> u32 {
        self.progress.on_consumed()
    }

    /// Handles a lost connection. Returns whether the stream can be resumed.
    pub(super) fn on_disconnected(&mut self) -> bool {
        self.progress.on_disconnected();
        match &mut self.sink {
            StreamSink::Snapshot(_) => false,
            StreamSink::Watch { partial, .. } => {
                partial.clear();
                true
            }
        }
    }

    pub(super) fn on_events(
        &mut self,
        events: Vec<Arc<Event>>,
        batch_revision: Option<Revision>,
    ) -> Result<(), BadConnectionError> {
        let StreamSink::Watch { partial, batches, .. } = &mut self.sink else {
            return Err(BadConnectionError("the member sent events for a snapshot".into()));
        };
        partial.extend(events);
        let Some(revision) = batch_revision else { return Ok(()) };
        let batch = WatchBatch { events: std::mem::take(partial), revision };
        enqueue_part(&mut self.progress, batches, batch, Some(revision))
    }

    pub(super) fn on_part(&mut self, bytes: Bytes) -> Result<(), BadConnectionError> {
        let StreamSink::Snapshot(parts) = &self.sink else {
            return Err(BadConnectionError("the member sent a snapshot for a watch".into()));
        };
        enqueue_part(&mut self.progress, parts, bytes, None)
    }

    /// Ends the stream with an error.
    pub(super) fn fail(self, error: Error) {
        // A slot is reserved for the error, so this fails only if the reader was dropped.
        let _ = match self.sink {
            StreamSink::Snapshot(parts) => parts.try_send(Err(error)).is_ok(),
            StreamSink::Watch { batches, .. } => batches.try_send(Err(error)).is_ok(),
        };
    }
}

/// Puts a part into the reader's queue. A dropped reader is not an error.
fn enqueue_part<T>(
    progress: &mut StreamProgress,
    parts: &mpsc::Sender<Result<T, Error>>,
    part: T,
    revision: Option<Revision>,
) -> Result<(), BadConnectionError> {
    if !progress.has_capacity() || matches!(parts.try_send(Ok(part)), Err(TrySendError::Full(_))) {
        return Err(BadConnectionError("the member exceeded its stream credit".into()));
    }
    progress.on_queued(revision);
    Ok(())
}

//! A watch or a snapshot under way: what comes in parts after its call was answered.

use std::sync::Arc;

use synod_base::{Bytes, Revision};
use synod_store::{Error, Event, WatchBatch, WatchRequest};
use tokio::sync::mpsc::{self, error::TrySendError};

use super::BadConnectionError;
use super::progress::{StreamProgress, WINDOW};
use crate::wire::NativeCall;

/// Room for the parts and one error after them.
pub(crate) const QUEUE_CAPACITY: usize = WINDOW as usize + 1;

/// Where the parts go.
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
        /// Parts of a batch whose end is yet to come.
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

    /// The call that begins it, or lets it go on where it was cut.
    pub(super) fn call(&self) -> NativeCall {
        match &self.sink {
            StreamSink::Snapshot(_) => NativeCall::Snapshot,
            StreamSink::Watch { request, .. } => {
                NativeCall::Watch(WatchRequest { from: self.progress.next(), ..request.clone() })
            }
        }
    }

    /// A member has begun it, and a watch at this revision. Answers the credit to give.
    pub(super) fn on_started(&mut self, start: Option<Revision>) -> u32 {
        self.progress.on_started(start)
    }

    /// Another member has taken up the watch at this revision. Answers the credit to give; none where
    /// something would be left out.
    pub(super) fn on_resumed(&mut self, start: Revision) -> Option<u32> {
        self.progress.on_resumed(start)
    }

    /// The reader took a part. Answers the credit to give.
    pub(super) fn on_consumed(&mut self) -> u32 {
        self.progress.on_consumed()
    }

    /// The connection was lost. Answers whether it can go on with another one.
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
        end: Option<Revision>,
    ) -> Result<(), BadConnectionError> {
        let StreamSink::Watch { partial, batches, .. } = &mut self.sink else {
            return Err(BadConnectionError("it sent events for a snapshot".into()));
        };
        partial.extend(events);
        let Some(revision) = end else { return Ok(()) };
        let batch = WatchBatch { events: std::mem::take(partial), revision };
        queue(&mut self.progress, batches, batch, Some(revision))
    }

    pub(super) fn on_part(&mut self, bytes: Bytes) -> Result<(), BadConnectionError> {
        let StreamSink::Snapshot(parts) = &self.sink else {
            return Err(BadConnectionError("it sent a snapshot for a watch".into()));
        };
        queue(&mut self.progress, parts, bytes, None)
    }

    /// Tells the reader that nothing more comes, and why.
    pub(super) fn fail(self, error: Error) {
        // There is room for one error, unless the reader is gone.
        let _ = match self.sink {
            StreamSink::Snapshot(parts) => parts.try_send(Err(error)).is_ok(),
            StreamSink::Watch { batches, .. } => batches.try_send(Err(error)).is_ok(),
        };
    }
}

/// Puts a part into the reader's queue. A reader that is gone needs nothing.
fn queue<T>(
    progress: &mut StreamProgress,
    parts: &mpsc::Sender<Result<T, Error>>,
    part: T,
    revision: Option<Revision>,
) -> Result<(), BadConnectionError> {
    if !progress.has_capacity() || matches!(parts.try_send(Ok(part)), Err(TrySendError::Full(_))) {
        return Err(BadConnectionError("it sent more than it was allowed to".into()));
    }
    progress.on_queued(revision);
    Ok(())
}

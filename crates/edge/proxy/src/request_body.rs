//! Streams a request body to an endpoint, frame by frame.

use std::future::poll_fn;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::Bytes;
use http_body::{Body, Frame, SizeHint};
use hyper::body::Incoming;
use parking_lot::Mutex;
use tokio::time::{Instant, timeout};

use crate::rewind::{RewindHandle, RewindReader};
use crate::trailer_writer::{TrailerSlot, filter_frame};

/// Completes when a body may be read.
pub(crate) type ReadGate = Pin<Box<dyn Future<Output = ()> + Send>>;

/// A request's body on its way to an endpoint.
pub(crate) struct RequestBody {
    inner: Option<BodySource>,
    state: Arc<Mutex<UploadState>>,
    /// What to wait for before it is read.
    gate: Option<ReadGate>,
    /// Where its trailers go, if it is sent in chunks.
    trailers: Option<TrailerSlot>,
}

enum BodySource {
    Direct(Incoming),
    Replayable(RewindReader),
}

/// How far a request's body was sent.
#[derive(Clone)]
pub(crate) struct UploadProgress(Option<Arc<Mutex<UploadState>>>);

#[derive(Default)]
struct UploadState {
    is_complete: bool,
    /// When the last of it was handed over.
    last_sent_at: Option<Instant>,
}

/// How much of a body that nobody wants is read, and for how long, so that the next request on its
/// connection is found.
const DRAIN_BYTES_MAX: usize = 256 * 1024;
const DRAIN_TIMEOUT: Duration = Duration::from_millis(500);

impl RequestBody {
    /// The body, and how to see how far it was sent.
    pub(crate) fn new(incoming: Incoming) -> (Self, UploadProgress) {
        if incoming.is_end_stream() {
            return (Self::empty(), UploadProgress(None));
        }
        let state = Arc::<Mutex<UploadState>>::default();
        let inner = Some(BodySource::Direct(incoming));
        (
            Self { inner, state: Arc::clone(&state), gate: None, trailers: None },
            UploadProgress(Some(state)),
        )
    }

    /// Lets nothing be read of it before `word`.
    pub(crate) fn delay_until(&mut self, gate: ReadGate) {
        self.gate = Some(gate);
    }

    pub(crate) fn set_trailer_slot(&mut self, trailers: Option<TrailerSlot>) {
        self.trailers = trailers;
    }

    /// Keeps what is sent of it from now on, if it has never been sent before.
    pub(crate) fn enable_replay(&mut self) -> Option<BodyReplay> {
        let Some(BodySource::Direct(incoming)) = self.inner.take_if(|inner| !inner.is_replayable())
        else {
            return None;
        };
        let (rewind, reader) = RewindHandle::new(incoming);
        self.inner = Some(BodySource::Replayable(reader));
        Some(BodyReplay { rewind, state: Arc::clone(&self.state) })
    }

    /// Reads and drops what is left, if it is little and comes soon; whether that was all.
    pub(crate) async fn drain(mut self) -> bool {
        let reading = async {
            let mut budget = DRAIN_BYTES_MAX;
            while let Some(Ok(frame)) = poll_fn(|cx| Pin::new(&mut self).poll_frame(cx)).await {
                let Some(rest) = budget.checked_sub(frame.data_ref().map_or(0, Bytes::len)) else {
                    break;
                };
                budget = rest;
            }
        };
        // Looked at below, whatever ended it.
        let _ = timeout(DRAIN_TIMEOUT, reading).await;
        self.state.lock().is_complete
    }

    pub(crate) fn empty() -> Self {
        Self { inner: None, state: EMPTY.with(Arc::clone), gate: None, trailers: None }
    }
}

/// The beginning of a request's body, for as long as it may have to be sent again.
pub(crate) struct BodyReplay {
    rewind: RewindHandle,
    state: Arc<Mutex<UploadState>>,
}

impl BodyReplay {
    /// The whole body once more, unless it is too large. The one before has ended.
    pub(crate) fn restart(&self) -> Option<RequestBody> {
        let inner = Some(BodySource::Replayable(self.rewind.restart()?));
        Some(RequestBody { inner, state: Arc::clone(&self.state), gate: None, trailers: None })
    }
}

impl BodySource {
    fn is_replayable(&self) -> bool {
        matches!(self, Self::Replayable(_))
    }
}

thread_local! {
    /// Nobody looks at the progress of what is empty, so all share one.
    static EMPTY: Arc<Mutex<UploadState>> = Arc::new(Mutex::new(UploadState { is_complete: true, last_sent_at: None }));
}

impl UploadProgress {
    /// Whether there is no body at all.
    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_none()
    }

    /// Whether all of it was handed over. Only then can its connection serve another request.
    pub(crate) fn is_complete(&self) -> bool {
        self.0.as_ref().is_none_or(|state| state.lock().is_complete)
    }

    /// When the last of it was handed over.
    pub(crate) fn last_sent_at(&self) -> Option<Instant> {
        self.0.as_ref().and_then(|state| state.lock().last_sent_at)
    }
}

impl Body for RequestBody {
    type Data = Bytes;
    type Error = hyper::Error;

    fn poll_frame(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, hyper::Error>>> {
        let this = self.get_mut();
        if let Some(gate) = &mut this.gate {
            ready!(gate.as_mut().poll(cx));
            this.gate = None;
        }
        let Some(inner) = &mut this.inner else { return Poll::Ready(None) };
        let frame = ready!(match inner {
            BodySource::Direct(body) => Pin::new(body).poll_frame(cx),
            BodySource::Replayable(body) => Pin::new(body).poll_frame(cx),
        });
        // The library reads no further after trailers, or after the length that was announced.
        let is_last = |frame: &Frame<Bytes>| {
            let has_length = this.trailers.is_none() && this.size_hint().exact() == Some(0);
            frame.is_trailers() || this.is_end_stream() || has_length
        };
        let is_end = frame.as_ref().is_none_or(|frame| frame.as_ref().is_ok_and(is_last));
        *this.state.lock() =
            UploadState { is_complete: is_end, last_sent_at: Some(Instant::now()) };
        Poll::Ready(match frame {
            Some(Ok(frame)) => filter_frame(frame, this.trailers.as_ref()).map(Ok),
            end => end,
        })
    }

    fn is_end_stream(&self) -> bool {
        match &self.inner {
            None => true,
            Some(BodySource::Direct(body)) => body.is_end_stream(),
            Some(BodySource::Replayable(body)) => body.is_end_stream(),
        }
    }

    fn size_hint(&self) -> SizeHint {
        match &self.inner {
            None => SizeHint::with_exact(0),
            Some(BodySource::Direct(body)) => body.size_hint(),
            Some(BodySource::Replayable(body)) => body.size_hint(),
        }
    }
}

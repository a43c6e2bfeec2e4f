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
use synod_routing::{ErrorCause, RejectionKind};
use tokio::time::{Instant, timeout};

use crate::public_client::{ClientWait, PublicClient};
use crate::reserved_headers::ReservedHeaders;
use crate::rewind::{RewindHandle, RewindReader};
use crate::trailer_writer::{TrailerSlot, filter_frame};

/// Completes when a body may be read.
pub(crate) type ReadGate = Pin<Box<dyn Future<Output = ()> + Send>>;

/// A request body that tracks its upload progress.
pub(crate) struct RequestBody {
    inner: Option<BodySource>,
    state: Arc<Mutex<UploadState>>,
    /// Awaited before the first read.
    gate: Option<ReadGate>,
    /// Receives the trailers if the body is sent chunked.
    trailers: Option<TrailerSlot>,
    /// The number of bytes read.
    length: u64,
}

enum BodySource {
    Direct(Incoming),
    Replayable(RewindReader),
}

/// A handle for observing a body's upload. Holds `None` if the request has no body.
#[derive(Clone, Default)]
pub(crate) struct UploadProgress(Option<Arc<Mutex<UploadState>>>);

#[derive(Default)]
struct UploadState {
    is_complete: bool,
    /// The time at which the latest frame was forwarded.
    last_sent_at: Option<Instant>,
    /// Set for a public client, which must keep sending.
    wait: Option<ClientWait>,
    length_max: Option<u64>,
    is_too_large: bool,
    reserved_trailers: ReservedHeaders,
}

pub(crate) fn body_too_large(max: u64) -> ErrorCause {
    RejectionKind::BodySize.because(format!("the route accepts at most {max} bytes")).into()
}

/// Size and time limits for draining an unused body to keep its connection reusable.
const DRAIN_BYTES_MAX: usize = 256 * 1024;
const DRAIN_TIMEOUT: Duration = Duration::from_millis(500);

impl RequestBody {
    /// Wraps `incoming`, and also returns a handle to its progress.
    pub(crate) fn new(incoming: Incoming) -> (Self, UploadProgress) {
        if incoming.is_end_stream() {
            return (Self::empty(), UploadProgress(None));
        }
        let state = Arc::<Mutex<UploadState>>::default();
        let inner = Some(BodySource::Direct(incoming));
        (
            Self { inner, state: Arc::clone(&state), gate: None, trailers: None, length: 0 },
            UploadProgress(Some(state)),
        )
    }

    /// Delays reading until `gate` completes.
    pub(crate) fn delay_until(&mut self, gate: ReadGate) {
        self.gate = Some(gate);
    }

    pub(crate) fn set_trailer_slot(&mut self, trailers: Option<TrailerSlot>) {
        self.trailers = trailers;
    }

    /// Starts buffering the body for replay. Returns `None` if it is empty or already being
    /// buffered.
    pub(crate) fn enable_replay(&mut self) -> Option<BodyReplay> {
        let Some(BodySource::Direct(incoming)) = self.inner.take_if(|inner| !inner.is_replayable())
        else {
            return None;
        };
        let (rewind, reader) = RewindHandle::new(incoming);
        self.inner = Some(BodySource::Replayable(reader));
        Some(BodyReplay { rewind, state: Arc::clone(&self.state) })
    }

    /// Reads and discards the rest of the body, within the drain limits. Returns whether it reached
    /// the end.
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
        // The upload state below gives the result, with or without a timeout.
        let _ = timeout(DRAIN_TIMEOUT, reading).await;
        self.state.lock().is_complete
    }

    pub(crate) fn empty() -> Self {
        Self { inner: None, state: EMPTY.with(Arc::clone), gate: None, trailers: None, length: 0 }
    }
}

/// Keeps the start of a request body for as long as a retry is possible.
pub(crate) struct BodyReplay {
    rewind: RewindHandle,
    state: Arc<Mutex<UploadState>>,
}

impl BodyReplay {
    /// Returns whether the buffer holds all that was read.
    pub(crate) fn is_buffered(&self) -> bool {
        self.rewind.is_buffered()
    }

    /// Returns the body from its start and invalidates the previous one. Returns `None` if it was
    /// too large to buffer.
    pub(crate) fn restart(&self) -> Option<RequestBody> {
        let inner = Some(BodySource::Replayable(self.rewind.restart()?));
        Some(RequestBody {
            inner,
            state: Arc::clone(&self.state),
            gate: None,
            trailers: None,
            length: 0,
        })
    }
}

impl BodySource {
    fn is_replayable(&self) -> bool {
        matches!(self, Self::Replayable(_))
    }
}

thread_local! {
    /// Empty bodies share one state, since their progress is never observed.
    static EMPTY: Arc<Mutex<UploadState>> =
        Arc::new(Mutex::new(UploadState { is_complete: true, ..UploadState::default() }));
}

impl UploadProgress {
    /// Reports to `client` whenever the body waits for it.
    pub(crate) fn monitor(&self, client: &Arc<PublicClient>) {
        if let Some(state) = &self.0 {
            state.lock().wait = Some(ClientWait::new(client.clone()));
        }
    }

    /// Makes the body fail instead of yielding more than `max` bytes.
    pub(crate) fn limit_length(&self, max: u64) {
        if let Some(state) = &self.0 {
            state.lock().length_max = Some(max);
        }
    }

    /// Fails if the body has exceeded its limit.
    pub(crate) fn check_length(&self) -> Result<(), ErrorCause> {
        match self.0.as_ref().map(|state| state.lock()).as_deref() {
            Some(UploadState { is_too_large: true, length_max: Some(max), .. }) => {
                Err(body_too_large(*max))
            }
            _ => Ok(()),
        }
    }

    pub(crate) fn reserve_trailers(&self, reserved: ReservedHeaders) {
        if let Some(state) = &self.0 {
            state.lock().reserved_trailers = reserved;
        }
    }

    /// Returns whether the request has no body.
    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_none()
    }

    /// Returns whether the whole body was forwarded. Only then can the connection serve another
    /// request.
    pub(crate) fn is_complete(&self) -> bool {
        self.0.as_ref().is_none_or(|state| state.lock().is_complete)
    }

    /// Returns the time at which the latest frame was forwarded.
    pub(crate) fn last_sent_at(&self) -> Option<Instant> {
        self.0.as_ref().and_then(|state| state.lock().last_sent_at)
    }
}

impl Body for RequestBody {
    type Data = Bytes;
    type Error = Box<dyn std::error::Error + Send + Sync>;

    fn poll_frame(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Self::Error>>> {
        let this = self.get_mut();
        if let Some(gate) = &mut this.gate {
            ready!(gate.as_mut().poll(cx));
            this.gate = None;
        }
        let Some(inner) = &mut this.inner else { return Poll::Ready(None) };
        let frame = match inner {
            BodySource::Direct(body) => Pin::new(body).poll_frame(cx),
            BodySource::Replayable(body) => Pin::new(body).poll_frame(cx),
        };
        let mut state = this.state.lock();
        if let Some(wait) = &mut state.wait {
            wait.set(frame.is_pending());
        }
        let frame = ready!(frame);
        // hyper stops polling after trailers, or after the declared length.
        let is_last = |frame: &Frame<Bytes>| {
            let is_length_reached = this.trailers.is_none() && this.size_hint().exact() == Some(0);
            frame.is_trailers() || this.is_end_stream() || is_length_reached
        };
        let is_end = frame.as_ref().is_none_or(|frame| frame.as_ref().is_ok_and(is_last));
        (state.is_complete, state.last_sent_at) = (is_end, Some(Instant::now()));
        let Some(mut frame) = frame.transpose()? else { return Poll::Ready(None) };
        this.length += frame.data_ref().map_or(0, |data| data.len() as u64);
        if state.length_max.is_some_and(|max| this.length > max) {
            (state.is_complete, state.is_too_large) = (false, true);
            return Poll::Ready(Some(Err("the request body is too large".into())));
        }
        if let Some(trailers) = frame.trailers_mut() {
            state.reserved_trailers.strip(trailers);
        }
        Poll::Ready(filter_frame(frame, this.trailers.as_ref()).map(Ok))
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

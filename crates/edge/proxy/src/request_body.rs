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

use crate::rewind::{Reader, Rewind};
use crate::trailing::{Trailers, pass_on};

/// Completes when a body may be read.
pub(crate) type Word = Pin<Box<dyn Future<Output = ()> + Send>>;

/// A request's body on its way to an endpoint.
pub(crate) struct RequestBody {
    inner: Option<Inner>,
    sent: Arc<Mutex<Sent>>,
    /// What to wait for before it is read.
    word: Option<Word>,
    /// Where its trailers go, if it is sent in chunks.
    trailers: Option<Trailers>,
}

enum Inner {
    Once(Incoming),
    Repeatable(Reader),
}

/// How far a request's body was sent.
#[derive(Clone)]
pub(crate) struct Progress(Option<Arc<Mutex<Sent>>>);

#[derive(Default)]
struct Sent {
    is_ended: bool,
    /// When the last of it was handed over.
    moved: Option<Instant>,
}

/// How much of a body that nobody wants is read, and for how long, so that the next request on its
/// connection is found.
const DROPPED_MAX: usize = 256 * 1024;
const DROP_TIME: Duration = Duration::from_millis(500);

impl RequestBody {
    /// The body, and how to see how far it was sent.
    pub(crate) fn new(incoming: Incoming) -> (Self, Progress) {
        if incoming.is_end_stream() {
            return (Self::empty(), Progress(None));
        }
        let sent = Arc::<Mutex<Sent>>::default();
        let inner = Some(Inner::Once(incoming));
        (Self { inner, sent: Arc::clone(&sent), word: None, trailers: None }, Progress(Some(sent)))
    }

    /// Lets nothing be read of it before `word`.
    pub(crate) fn wait(&mut self, word: Word) {
        self.word = Some(word);
    }

    pub(crate) fn leave_trailers_in(&mut self, trailers: Option<Trailers>) {
        self.trailers = trailers;
    }

    /// Keeps what is sent of it from now on, if it has never been sent before.
    pub(crate) fn keep(&mut self) -> Option<Kept> {
        let Some(Inner::Once(incoming)) = self.inner.take_if(|inner| !inner.is_repeatable()) else {
            return None;
        };
        let (rewind, reader) = Rewind::new(incoming);
        self.inner = Some(Inner::Repeatable(reader));
        Some(Kept { rewind, sent: Arc::clone(&self.sent) })
    }

    /// Reads and drops what is left, if it is little and comes soon; whether that was all.
    pub(crate) async fn finish(mut self) -> bool {
        let reading = async {
            let mut left = DROPPED_MAX;
            while let Some(Ok(frame)) = poll_fn(|cx| Pin::new(&mut self).poll_frame(cx)).await {
                let Some(rest) = left.checked_sub(frame.data_ref().map_or(0, Bytes::len)) else {
                    break;
                };
                left = rest;
            }
        };
        // Looked at below, whatever ended it.
        let _ = timeout(DROP_TIME, reading).await;
        self.sent.lock().is_ended
    }

    pub(crate) fn empty() -> Self {
        Self { inner: None, sent: EMPTY.with(Arc::clone), word: None, trailers: None }
    }
}

/// The beginning of a request's body, for as long as it may have to be sent again.
pub(crate) struct Kept {
    rewind: Rewind,
    sent: Arc<Mutex<Sent>>,
}

impl Kept {
    /// The whole body once more, unless it is too large. The one before has ended.
    pub(crate) fn again(&self) -> Option<RequestBody> {
        let inner = Some(Inner::Repeatable(self.rewind.again()?));
        Some(RequestBody { inner, sent: Arc::clone(&self.sent), word: None, trailers: None })
    }
}

impl Inner {
    fn is_repeatable(&self) -> bool {
        matches!(self, Self::Repeatable(_))
    }
}

thread_local! {
    /// Nobody looks at the progress of what is empty, so all share one.
    static EMPTY: Arc<Mutex<Sent>> = Arc::new(Mutex::new(Sent { is_ended: true, moved: None }));
}

impl Progress {
    /// Whether there is no body at all.
    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_none()
    }

    /// Whether all of it was handed over. Only then can its connection serve another request.
    pub(crate) fn is_ended(&self) -> bool {
        self.0.as_ref().is_none_or(|sent| sent.lock().is_ended)
    }

    /// When the last of it was handed over.
    pub(crate) fn moved(&self) -> Option<Instant> {
        self.0.as_ref().and_then(|sent| sent.lock().moved)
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
        if let Some(word) = &mut this.word {
            ready!(word.as_mut().poll(cx));
            this.word = None;
        }
        let Some(inner) = &mut this.inner else { return Poll::Ready(None) };
        let frame = ready!(match inner {
            Inner::Once(body) => Pin::new(body).poll_frame(cx),
            Inner::Repeatable(body) => Pin::new(body).poll_frame(cx),
        });
        // The library reads no further after trailers, or after the length that was announced.
        let is_last = |frame: &Frame<Bytes>| {
            let has_length = this.trailers.is_none() && this.size_hint().exact() == Some(0);
            frame.is_trailers() || this.is_end_stream() || has_length
        };
        let is_end = frame.as_ref().is_none_or(|frame| frame.as_ref().is_ok_and(is_last));
        *this.sent.lock() = Sent { is_ended: is_end, moved: Some(Instant::now()) };
        Poll::Ready(match frame {
            Some(Ok(frame)) => pass_on(frame, this.trailers.as_ref()).map(Ok),
            end => end,
        })
    }

    fn is_end_stream(&self) -> bool {
        match &self.inner {
            None => true,
            Some(Inner::Once(body)) => body.is_end_stream(),
            Some(Inner::Repeatable(body)) => body.is_end_stream(),
        }
    }

    fn size_hint(&self) -> SizeHint {
        match &self.inner {
            None => SizeHint::with_exact(0),
            Some(Inner::Once(body)) => body.size_hint(),
            Some(Inner::Repeatable(body)) => body.size_hint(),
        }
    }
}

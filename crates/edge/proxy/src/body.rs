//! Bodies on their way through: streamed frame by frame, never collected.

use std::fmt::Display;
use std::future::poll_fn;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::Bytes;
use http::HeaderMap;
use http_body::{Body, Frame, SizeHint};
use hyper::body::Incoming;
use parking_lot::Mutex;
use synod_routing::is_trailer_allowed;
use tokio::time::{Instant, timeout};

use crate::answer::cut_off;
use crate::counters::Held;
use crate::deadline::Deadline;
use crate::departure::Departure;
use crate::expectation::Word;
use crate::link::Link;
use crate::pool::Lease;
use crate::rewind::{Reader, Rewind};
use crate::sequel::Sequel;
use crate::trailing::Trailers;

/// What an error of a body is, in any direction.
pub(crate) type BodyError = Box<dyn std::error::Error + Send + Sync>;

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

const TOO_LONG: &str = "it took longer than the route's timeout";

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

/// An answer's body on its way to the client. Its request is under way as long as it lives.
pub(crate) struct ResponseBody {
    content: Content,
    sequel: Option<Sequel>,
    _in_flight: InFlight,
}

impl ResponseBody {
    pub(crate) fn new(content: Content, sequel: Option<Sequel>, in_flight: InFlight) -> Self {
        Self { content, sequel, _in_flight: in_flight }
    }
}

#[expect(clippy::large_enum_variant, reason = "nearly every answer is the large variant")]
pub(crate) enum Content {
    /// Made here.
    Own(Option<Bytes>),
    /// An endpoint's.
    Upstream(UpstreamBody),
}

/// An endpoint's body, with what must live as long as it does.
pub(crate) struct UpstreamBody {
    inner: Incoming,
    /// Goes back to the pool when the body has ended, and is closed when it is dropped before.
    lease: Option<Lease>,
    progress: Progress,
    /// Unless it may take as long as it likes.
    deadline: Option<Deadline>,
    /// If it has no end by itself.
    departure: Option<Departure>,
    /// Whether the client is told in trailers that it was cut off.
    has_grpc_trailers: bool,
    /// Where its trailers go, if it is sent in chunks to a client that accepts them.
    trailers: Option<Trailers>,
}

/// Counts a request as in flight until it is dropped.
pub(crate) struct InFlight {
    pub(crate) link: Option<Arc<Link>>,
    pub(crate) _held: Held,
}

impl Drop for InFlight {
    fn drop(&mut self) {
        if let Some(link) = &self.link {
            link.finish_request();
        }
    }
}

impl UpstreamBody {
    pub(crate) fn new(
        inner: Incoming,
        lease: Lease,
        progress: Progress,
        deadline: Option<Deadline>,
        departure: Option<Departure>,
    ) -> Self {
        let mut this = Self {
            inner,
            lease: Some(lease),
            progress,
            deadline,
            departure,
            has_grpc_trailers: false,
            trailers: None,
        };
        if this.inner.is_end_stream() {
            this.end();
        }
        this
    }

    /// For an answer by gRPC over HTTP/2.
    pub(crate) fn with_grpc_trailers(self) -> Self {
        Self { has_grpc_trailers: true, ..self }
    }

    pub(crate) fn leave_trailers_in(&mut self, trailers: Trailers) {
        self.trailers = Some(trailers);
    }

    fn end(&mut self) {
        if let Some(lease) = self.lease.take()
            && self.progress.is_ended()
        {
            lease.give_back();
        }
    }

    fn poll_frame(
        &mut self,
        cx: &mut Context<'_>,
        sequel: &mut Option<Sequel>,
    ) -> Poll<Option<Result<Frame<Bytes>, BodyError>>> {
        let mut tell = |reason: &dyn Display| {
            if let Some(sequel) = sequel.take() {
                sequel.cut_off(reason);
            }
        };
        let is_spent = self.deadline.as_ref().is_some_and(Deadline::is_spent);
        match Pin::new(&mut self.inner).poll_frame(cx) {
            Poll::Ready(Some(Ok(_))) | Poll::Pending if is_spent => {
                self.lease = None;
                tell(&TOO_LONG);
                Poll::Ready(Some(Err(TOO_LONG.into())))
            }
            Poll::Ready(Some(Ok(frame))) => {
                if let Some(deadline) = &mut self.deadline {
                    deadline.note_progress();
                }
                if frame.is_trailers() || self.inner.is_end_stream() {
                    self.end();
                }
                Poll::Ready(pass_on(frame, self.trailers.as_ref()).map(Ok))
            }
            // What the program itself says of the end is passed on.
            Poll::Ready(Some(Err(error))) if self.has_grpc_trailers && !is_reset(&error) => {
                tell(&error);
                self.lease = None;
                Poll::Ready(Some(Ok(Frame::trailers(cut_off()))))
            }
            Poll::Ready(Some(Err(error))) => {
                tell(&error);
                Poll::Ready(Some(Err(error.into())))
            }
            Poll::Ready(None) => {
                self.end();
                Poll::Ready(None)
            }
            Poll::Pending => {
                if let Some(departure) = &mut self.departure
                    && departure.poll_over(cx).is_ready()
                {
                    self.departure = None;
                    self.lease = None;
                    return Poll::Ready(None);
                }
                let Some(deadline) = &mut self.deadline else { return Poll::Pending };
                ready!(deadline.poll_over(cx));
                self.lease = None;
                let reason =
                    if deadline.is_spent() { TOO_LONG } else { "nothing moved for too long" };
                tell(&reason);
                Poll::Ready(Some(Err(reason.into())))
            }
        }
    }
}

impl Body for ResponseBody {
    type Data = Bytes;
    type Error = BodyError;

    fn poll_frame(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, BodyError>>> {
        let this = self.get_mut();
        match &mut this.content {
            Content::Own(bytes) => Poll::Ready(bytes.take().map(|bytes| Ok(Frame::data(bytes)))),
            Content::Upstream(upstream) => upstream.poll_frame(cx, &mut this.sequel),
        }
    }

    fn is_end_stream(&self) -> bool {
        match &self.content {
            Content::Own(bytes) => bytes.is_none(),
            Content::Upstream(upstream) => upstream.inner.is_end_stream(),
        }
    }

    fn size_hint(&self) -> SizeHint {
        match &self.content {
            Content::Own(bytes) => {
                let length = bytes.as_ref().map_or(0, Bytes::len);
                SizeHint::with_exact(u64::try_from(length).unwrap_or(u64::MAX))
            }
            Content::Upstream(upstream) => upstream.inner.size_hint(),
        }
    }
}

/// Whether the endpoint ended this stream rather than its connection.
fn is_reset(error: &hyper::Error) -> bool {
    let source = std::error::Error::source(error).and_then(|source| source.downcast_ref());
    source.is_some_and(h2::Error::is_reset)
}

/// The frame for the library. `None` ends a chunked body, whose trailers its connection writes.
fn pass_on(frame: Frame<Bytes>, chunked: Option<&Trailers>) -> Option<Frame<Bytes>> {
    let frame = without_forbidden_trailers(frame);
    let Some((trailers, chunked)) = frame.trailers_ref().zip(chunked) else { return Some(frame) };
    chunked.leave(trailers);
    None
}

fn without_forbidden_trailers(frame: Frame<Bytes>) -> Frame<Bytes> {
    match frame.into_trailers() {
        Ok(trailers) if trailers.keys().all(|name| is_trailer_allowed(name.as_str())) => {
            Frame::trailers(trailers)
        }
        Ok(trailers) => {
            let mut kept = HeaderMap::with_capacity(trailers.len());
            for (name, value) in &trailers {
                if is_trailer_allowed(name.as_str()) {
                    kept.append(name, value.clone());
                }
            }
            Frame::trailers(kept)
        }
        Err(frame) => frame,
    }
}

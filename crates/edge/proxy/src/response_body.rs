//! Streams a response body to the client, frame by frame.

use std::fmt::Display;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use http_body::{Body, Frame, SizeHint};
use hyper::body::Incoming;

use crate::counters::Held;
use crate::deadline::Deadline;
use crate::departure::Departure;
use crate::error_headers::cut_off;
use crate::link::Link;
use crate::pool::Lease;
use crate::request_body::Progress;
use crate::sequel::Sequel;
use crate::trailing::{Trailers, pass_on};

/// What an error of a body is, in any direction.
pub(crate) type BodyError = Box<dyn std::error::Error + Send + Sync>;

const TOO_LONG: &str = "it took longer than the route's timeout";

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

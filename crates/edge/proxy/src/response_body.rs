//! Streams a response body to the client, frame by frame.

use std::fmt::Display;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use http_body::{Body, Frame, SizeHint};
use hyper::body::Incoming;

use crate::counters::GaugeGuard;
use crate::deadline::RequestDeadline;
use crate::drain_timer::DrainTimer;
use crate::error_headers::grpc_truncation_trailers;
use crate::link::ReaderLink;
use crate::pool::ConnectionLease;
use crate::request_body::UploadProgress;
use crate::trailer_writer::{TrailerSlot, filter_frame};
use crate::truncation::TruncationReporter;

/// What an error of a body is, in any direction.
pub(crate) type ProxyBodyError = Box<dyn std::error::Error + Send + Sync>;

const TIMEOUT_MESSAGE: &str = "it took longer than the route's timeout";

/// An answer's body on its way to the client. Its request is under way as long as it lives.
pub(crate) struct ProxyResponseBody {
    content: ResponseContent,
    reporter: Option<TruncationReporter>,
    _in_flight: ActiveRequestGuard,
}

impl ProxyResponseBody {
    pub(crate) fn new(
        content: ResponseContent,
        reporter: Option<TruncationReporter>,
        in_flight: ActiveRequestGuard,
    ) -> Self {
        Self { content, reporter, _in_flight: in_flight }
    }
}

#[expect(clippy::large_enum_variant, reason = "nearly every answer is the large variant")]
pub(crate) enum ResponseContent {
    /// Made here.
    Local(Option<Bytes>),
    /// An endpoint's.
    Upstream(UpstreamBody),
}

/// An endpoint's body, with what must live as long as it does.
pub(crate) struct UpstreamBody {
    inner: Incoming,
    /// Goes back to the pool when the body has ended, and is closed when it is dropped before.
    lease: Option<ConnectionLease>,
    progress: UploadProgress,
    /// Unless it may take as long as it likes.
    deadline: Option<RequestDeadline>,
    /// If it has no end by itself.
    drain_timer: Option<DrainTimer>,
    /// Whether the client is told in trailers that it was cut off.
    has_grpc_trailers: bool,
    /// Where its trailers go, if it is sent in chunks to a client that accepts them.
    trailers: Option<TrailerSlot>,
}

/// Counts a request as in flight until it is dropped.
pub(crate) struct ActiveRequestGuard {
    pub(crate) link: Option<Arc<ReaderLink>>,
    pub(crate) _gauge: GaugeGuard,
}

impl Drop for ActiveRequestGuard {
    fn drop(&mut self) {
        if let Some(link) = &self.link {
            link.finish_request();
        }
    }
}

impl UpstreamBody {
    pub(crate) fn new(
        inner: Incoming,
        lease: ConnectionLease,
        progress: UploadProgress,
        deadline: Option<RequestDeadline>,
        drain_timer: Option<DrainTimer>,
    ) -> Self {
        let mut this = Self {
            inner,
            lease: Some(lease),
            progress,
            deadline,
            drain_timer,
            has_grpc_trailers: false,
            trailers: None,
        };
        if this.inner.is_end_stream() {
            this.release_connection();
        }
        this
    }

    /// For an answer by gRPC over HTTP/2.
    pub(crate) fn with_grpc_trailers(self) -> Self {
        Self { has_grpc_trailers: true, ..self }
    }

    pub(crate) fn set_trailer_slot(&mut self, trailers: TrailerSlot) {
        self.trailers = Some(trailers);
    }

    fn release_connection(&mut self) {
        if let Some(lease) = self.lease.take()
            && self.progress.is_complete()
        {
            lease.release();
        }
    }

    fn poll_frame(
        &mut self,
        cx: &mut Context<'_>,
        reporter: &mut Option<TruncationReporter>,
    ) -> Poll<Option<Result<Frame<Bytes>, ProxyBodyError>>> {
        let mut report = |reason: &dyn Display| {
            if let Some(reporter) = reporter.take() {
                reporter.report(reason);
            }
        };
        let is_expired = self.deadline.as_ref().is_some_and(RequestDeadline::is_total_expired);
        match Pin::new(&mut self.inner).poll_frame(cx) {
            Poll::Ready(Some(Ok(_))) | Poll::Pending if is_expired => {
                self.lease = None;
                report(&TIMEOUT_MESSAGE);
                Poll::Ready(Some(Err(TIMEOUT_MESSAGE.into())))
            }
            Poll::Ready(Some(Ok(frame))) => {
                if let Some(deadline) = &mut self.deadline {
                    deadline.record_progress();
                }
                if frame.is_trailers() || self.inner.is_end_stream() {
                    self.release_connection();
                }
                Poll::Ready(filter_frame(frame, self.trailers.as_ref()).map(Ok))
            }
            // What the program itself says of the end is passed on.
            Poll::Ready(Some(Err(error))) if self.has_grpc_trailers && !is_reset(&error) => {
                report(&error);
                self.lease = None;
                Poll::Ready(Some(Ok(Frame::trailers(grpc_truncation_trailers()))))
            }
            Poll::Ready(Some(Err(error))) => {
                report(&error);
                Poll::Ready(Some(Err(error.into())))
            }
            Poll::Ready(None) => {
                self.release_connection();
                Poll::Ready(None)
            }
            Poll::Pending => {
                if let Some(drain_timer) = &mut self.drain_timer
                    && drain_timer.poll_expired(cx).is_ready()
                {
                    self.drain_timer = None;
                    self.lease = None;
                    return Poll::Ready(None);
                }
                let Some(deadline) = &mut self.deadline else { return Poll::Pending };
                ready!(deadline.poll_expired(cx));
                self.lease = None;
                let reason = if deadline.is_total_expired() {
                    TIMEOUT_MESSAGE
                } else {
                    "nothing moved for too long"
                };
                report(&reason);
                Poll::Ready(Some(Err(reason.into())))
            }
        }
    }
}

impl Body for ProxyResponseBody {
    type Data = Bytes;
    type Error = ProxyBodyError;

    fn poll_frame(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, ProxyBodyError>>> {
        let this = self.get_mut();
        match &mut this.content {
            ResponseContent::Local(bytes) => {
                Poll::Ready(bytes.take().map(|bytes| Ok(Frame::data(bytes))))
            }
            ResponseContent::Upstream(upstream) => upstream.poll_frame(cx, &mut this.reporter),
        }
    }

    fn is_end_stream(&self) -> bool {
        match &self.content {
            ResponseContent::Local(bytes) => bytes.is_none(),
            ResponseContent::Upstream(upstream) => upstream.inner.is_end_stream(),
        }
    }

    fn size_hint(&self) -> SizeHint {
        match &self.content {
            ResponseContent::Local(bytes) => {
                let length = bytes.as_ref().map_or(0, Bytes::len);
                SizeHint::with_exact(u64::try_from(length).unwrap_or(u64::MAX))
            }
            ResponseContent::Upstream(upstream) => upstream.inner.size_hint(),
        }
    }
}

/// Whether the endpoint ended this stream rather than its connection.
fn is_reset(error: &hyper::Error) -> bool {
    let source = std::error::Error::source(error).and_then(|source| source.downcast_ref());
    source.is_some_and(h2::Error::is_reset)
}

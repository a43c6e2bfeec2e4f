//! Counts of the calls of one method.

use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::task::{Context, Poll, ready};
use std::time::{Duration, Instant};

use bytes::Bytes;
use http::{HeaderMap, Response};
use http_body::{Frame, SizeHint};
use synod_store::DurationHistogram;
use tonic::body::Body;
use tonic::{Code, Status};

/// gRPC's codes are the numbers below this.
pub(crate) const CODES: usize = 17;

#[derive(Debug)]
pub(crate) struct Calls {
    pub(crate) kind: &'static str,
    started: AtomicU64,
    /// Those that are over, by code.
    handled: [AtomicU64; CODES],
    /// How long calls with one answer took, as [`DurationHistogram`] has it.
    durations: [AtomicU64; DurationHistogram::BOUNDS.len() + 1],
    nanos: AtomicU64,
}

impl Calls {
    pub(super) fn new(kind: &'static str) -> Self {
        Self {
            kind,
            started: AtomicU64::default(),
            handled: Default::default(),
            durations: Default::default(),
            nanos: AtomicU64::default(),
        }
    }

    /// Counts a call that begins.
    pub(super) fn start(self: &Arc<Self>) -> Running {
        self.started.fetch_add(1, Ordering::Relaxed);
        Running { calls: Arc::clone(self), begun: Instant::now(), code: Code::Cancelled }
    }

    pub(crate) fn started(&self) -> u64 {
        self.started.load(Ordering::Relaxed)
    }

    pub(crate) fn handled(&self, code: Code) -> u64 {
        self.handled[code as usize].load(Ordering::Relaxed)
    }

    /// How long they took; `None` for streams, which last as long as their clients like.
    pub(crate) fn durations(&self) -> Option<DurationHistogram> {
        let counts = self.durations.each_ref().map(|count| count.load(Ordering::Relaxed));
        let sum = Duration::from_nanos(self.nanos.load(Ordering::Relaxed));
        self.is_unary().then_some(DurationHistogram { counts, sum })
    }

    fn is_unary(&self) -> bool {
        self.kind == "unary"
    }
}

/// A call under way. Dropped, it is over: cancelled, unless another code is known by then.
#[must_use]
pub(crate) struct Running {
    calls: Arc<Calls>,
    begun: Instant,
    code: Code,
}

impl Running {
    /// Passes the response on. A stream goes on until its body ends.
    pub(crate) fn answer(mut self, response: Response<Body>) -> Response<Body> {
        if self.note_code(response.headers()) {
            return response;
        }
        if self.calls.is_unary() {
            // It follows the answer, and says that there was no error.
            self.code = Code::Ok;
            return response;
        }
        response.map(|body| Body::new(Answers { body, running: self }))
    }

    /// Notes the call's code, if it is there.
    fn note_code(&mut self, headers: &HeaderMap) -> bool {
        let code = headers.get(Status::GRPC_STATUS);
        if let Some(code) = code {
            self.code = Code::from_bytes(code.as_bytes());
        }
        code.is_some()
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        let Calls { handled, durations, nanos, .. } = &*self.calls;
        handled[self.code as usize].fetch_add(1, Ordering::Relaxed);
        if self.calls.is_unary() {
            let took = self.begun.elapsed();
            durations[DurationHistogram::bucket_index(took)].fetch_add(1, Ordering::Relaxed);
            nanos.fetch_add(u64::try_from(took.as_nanos()).unwrap_or(0), Ordering::Relaxed);
        }
    }
}

/// The answers of a stream, with the code behind them.
struct Answers {
    body: Body,
    running: Running,
}

impl http_body::Body for Answers {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        let frame = ready!(Pin::new(&mut self.body).poll_frame(context));
        if let Some(Ok(frame)) = &frame
            && let Some(trailers) = frame.trailers_ref()
        {
            self.running.note_code(trailers);
        }
        Poll::Ready(frame)
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

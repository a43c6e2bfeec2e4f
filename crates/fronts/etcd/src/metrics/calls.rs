//! Per-method call counters.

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

/// The number of gRPC status codes.
pub(crate) const CODE_COUNT: usize = 17;

#[derive(Debug)]
pub(crate) struct MethodMetrics {
    pub(crate) kind: &'static str,
    started: AtomicU64,
    /// Finished calls, indexed by status code.
    handled: [AtomicU64; CODE_COUNT],
    /// The latency histogram of unary calls, with the buckets of [`DurationHistogram`].
    durations: [AtomicU64; DurationHistogram::BOUNDS.len() + 1],
    total_nanos: AtomicU64,
}

impl MethodMetrics {
    pub(super) fn new(kind: &'static str) -> Self {
        Self {
            kind,
            started: AtomicU64::default(),
            handled: Default::default(),
            durations: Default::default(),
            total_nanos: AtomicU64::default(),
        }
    }

    /// Records the start of a call.
    pub(super) fn start(self: &Arc<Self>) -> CallGuard {
        self.started.fetch_add(1, Ordering::Relaxed);
        CallGuard { metrics: Arc::clone(self), started_at: Instant::now(), code: Code::Cancelled }
    }

    pub(crate) fn started(&self) -> u64 {
        self.started.load(Ordering::Relaxed)
    }

    pub(crate) fn handled(&self, code: Code) -> u64 {
        self.handled[code as usize].load(Ordering::Relaxed)
    }

    /// Returns the latency histogram, or `None` for streaming methods, whose duration depends on
    /// the client.
    pub(crate) fn durations(&self) -> Option<DurationHistogram> {
        let counts = self.durations.each_ref().map(|count| count.load(Ordering::Relaxed));
        let sum = Duration::from_nanos(self.total_nanos.load(Ordering::Relaxed));
        self.is_unary().then_some(DurationHistogram { counts, sum })
    }

    fn is_unary(&self) -> bool {
        self.kind == "unary"
    }
}

/// Records a call as finished when dropped. The code is `Cancelled` unless the response set
/// another.
#[must_use]
pub(crate) struct CallGuard {
    metrics: Arc<MethodMetrics>,
    started_at: Instant,
    code: Code,
}

impl CallGuard {
    /// Records the status of `response`. A streaming call stays in flight until its body ends.
    pub(crate) fn track(mut self, response: Response<Body>) -> Response<Body> {
        if self.record_code(response.headers()) {
            return response;
        }
        if self.metrics.is_unary() {
            // A unary response without a status header always ends in OK trailers.
            self.code = Code::Ok;
            return response;
        }
        response.map(|body| Body::new(TrackedStreamBody { body, guard: self }))
    }

    /// Records the status code in `headers`, and returns whether there was one.
    fn record_code(&mut self, headers: &HeaderMap) -> bool {
        let code = headers.get(Status::GRPC_STATUS);
        if let Some(code) = code {
            self.code = Code::from_bytes(code.as_bytes());
        }
        code.is_some()
    }
}

impl Drop for CallGuard {
    fn drop(&mut self) {
        let MethodMetrics { handled, durations, total_nanos, .. } = &*self.metrics;
        handled[self.code as usize].fetch_add(1, Ordering::Relaxed);
        if self.metrics.is_unary() {
            let elapsed = self.started_at.elapsed();
            durations[DurationHistogram::bucket_index(elapsed)].fetch_add(1, Ordering::Relaxed);
            total_nanos
                .fetch_add(u64::try_from(elapsed.as_nanos()).unwrap_or(0), Ordering::Relaxed);
        }
    }
}

/// A streaming body that records the status code in its trailers.
struct TrackedStreamBody {
    body: Body,
    guard: CallGuard,
}

impl http_body::Body for TrackedStreamBody {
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
            self.guard.record_code(trailers);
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

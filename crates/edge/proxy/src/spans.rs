//! Records spans for failed requests, slow requests, and a sample of the rest.
//!
//! Each kind of span is rate-limited, and a full buffer drops its oldest spans. The limits apply
//! only to the gateway's own spans. A request without a trace starts one here, and its
//! `traceparent` is always marked as sampled. SDKs obey that flag, and would otherwise record
//! nothing for a request that later fails. The gateway joins an existing trace only if both it and
//! the client sample the request, and otherwise forwards the header unchanged.

use std::collections::VecDeque;
use std::fmt::Display;
use std::time::Duration;

use http::header::{HeaderMap, HeaderName, HeaderValue};
use http::{Method, Uri};
use parking_lot::Mutex;
use synod_routing::TraceContext;
use synod_sys::clock::unix_time;
use tokio::time::Instant;

use crate::RequestSpan;
use crate::rate_limit::PerSecondLimit;
use crate::traffic::{RouteCounters, is_failure};

const TRACEPARENT: HeaderName = HeaderName::from_static("traceparent");
const TRACESTATE: HeaderName = HeaderName::from_static("tracestate");
const X_SYNOD_TRACE: HeaderName = HeaderName::from_static("x-synod-trace");

/// The error code of a truncated response.
pub(crate) const TRUNCATED_CODE: &str = "cut_off";
/// The latency at which a response counts as slow.
pub(crate) const SLOW_THRESHOLD: Duration = Duration::from_secs(1);
/// The rate limit for each kind of span.
const SPANS_PER_SECOND: u32 = 100;
/// Additional spans per service and route for failed and slow requests, so that other routes cannot
/// starve it.
const RESERVE_PER_SECOND: u32 = 5;
/// Maximum number of buffered spans.
const BUFFERED_MAX: usize = 1000;
/// Maximum length of a recorded path, in bytes.
const PATH_MAX: usize = 1024;

/// A summary of a request's upstream attempts so far.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct AttemptSummary {
    /// The index, within its cluster, of the last endpoint tried.
    pub(crate) endpoint: Option<usize>,
    pub(crate) hold_time: Duration,
    pub(crate) retries: u32,
    pub(crate) ejections: u32,
}

impl RequestSpan {
    /// Returns whether the request counts as a failure of the service.
    #[must_use]
    pub fn has_failed(&self) -> bool {
        is_failure(self.status)
            || self.cause.as_ref().is_some_and(|(code, _)| code == TRUNCATED_CODE)
    }
}

/// Samples request spans, and buffers them until they are collected.
pub(crate) struct SpanRecorder {
    epoch: Instant,
    sampled_limit: PerSecondLimit,
    failed_limit: PerSecondLimit,
    slow_limit: PerSecondLimit,
    buffer: Mutex<VecDeque<RequestSpan>>,
}

/// The tracing state of one request.
#[derive(Clone)]
pub(crate) struct RequestTrace {
    /// The context with the gateway's own span ID.
    context: TraceContext,
    parent: Option<[u8; 8]>,
    /// Whether the gateway's span is recorded regardless of the outcome.
    is_in_sample: bool,
}

/// The span data that is known when a request arrives.
#[derive(Clone)]
pub(crate) struct RequestInfo {
    pub(crate) started_at: Instant,
    pub(crate) method: Method,
    pub(crate) uri: Uri,
    pub(crate) trace: RequestTrace,
}

/// The span data that is known when a request finishes.
pub(crate) struct SpanOutcome<'a> {
    pub(crate) counters: &'a RouteCounters,
    pub(crate) instance: Option<&'a str>,
    pub(crate) status: u16,
    pub(crate) elapsed: Duration,
    pub(crate) attempts: AttemptSummary,
    /// The error code and message.
    pub(crate) cause: Option<(&'static str, &'a dyn Display)>,
}

impl Default for SpanRecorder {
    fn default() -> Self {
        let (sampled_limit, failed_limit, slow_limit) = Default::default();
        Self {
            epoch: Instant::now(),
            sampled_limit,
            failed_limit,
            slow_limit,
            buffer: Mutex::default(),
        }
    }
}

impl SpanRecorder {
    /// Continues the trace in `headers`, or starts a new one.
    pub(crate) fn trace(
        &self,
        headers: &HeaderMap,
        now: Instant,
        random: impl Fn() -> u64,
    ) -> RequestTrace {
        let incoming = extract_context(headers);
        let is_sampled = incoming.is_none_or(|incoming| incoming.is_sampled);
        // New traces do not get the random flag, because many releases of OpenTelemetry for Go and
        // Rust ignore a `traceparent` with the flags `03`.
        let is_random = incoming.is_some_and(|incoming| incoming.is_random);
        let trace = incoming.map_or_else(
            || {
                let (high, low) = (random(), random());
                // Setting the low bit keeps the ID from being all zeros.
                (u128::from(high) << 64 | u128::from(low | 1)).to_be_bytes()
            },
            |incoming| incoming.trace,
        );
        let span = (random() | 1).to_be_bytes();
        RequestTrace {
            context: TraceContext { trace, span, is_sampled, is_random },
            parent: incoming.map(|incoming| incoming.span),
            is_in_sample: is_sampled
                && self.sampled_limit.try_acquire(self.seconds_since_start(now), SPANS_PER_SECOND),
        }
    }

    /// Returns the trace of a subrequest, which is sampled along with its `parent`.
    pub(crate) fn child(&self, parent: &RequestTrace, now: Instant, random: u64) -> RequestTrace {
        let RequestTrace { context, parent, is_in_sample } = *parent;
        if is_in_sample {
            // The child counts toward the limit, but is recorded even beyond it.
            let _ = self.sampled_limit.try_acquire(self.seconds_since_start(now), SPANS_PER_SECOND);
        }
        RequestTrace {
            context: TraceContext { span: (random | 1).to_be_bytes(), ..context },
            parent: parent.filter(|_| !is_in_sample).or(Some(context.span)),
            is_in_sample,
        }
    }

    /// Records a span if the request is sampled, failed or slow, within the rate limits. Returns
    /// whether it did.
    pub(crate) fn record(&self, request: &RequestInfo, outcome: &SpanOutcome<'_>) -> bool {
        let second = || self.seconds_since_start(request.started_at + outcome.elapsed);
        let AttemptSummary { retries, ejections, .. } = outcome.attempts;
        let has_failed =
            is_failure(outcome.status) || outcome.cause.is_some() || retries + ejections > 0;
        let is_slow = outcome.elapsed >= SLOW_THRESHOLD;
        let should_record = request.trace.is_in_sample
            || has_failed && self.failed_limit.try_acquire(second(), SPANS_PER_SECOND)
            || is_slow && self.slow_limit.try_acquire(second(), SPANS_PER_SECOND)
            || (has_failed || is_slow)
                && outcome.counters.span_reserve.try_acquire(second(), RESERVE_PER_SECOND);
        if !should_record {
            return false;
        }
        let span = request.span(outcome);
        let mut buffer = self.buffer.lock();
        if buffer.len() == BUFFERED_MAX {
            buffer.pop_front();
        }
        buffer.push_back(span);
        true
    }

    /// Takes the buffered spans.
    pub(crate) fn take(&self) -> Vec<RequestSpan> {
        std::mem::take(&mut *self.buffer.lock()).into()
    }

    fn seconds_since_start(&self, now: Instant) -> u32 {
        u32::try_from(now.saturating_duration_since(self.epoch).as_secs()).unwrap_or(u32::MAX)
    }
}

impl RequestTrace {
    /// Propagates the trace in the upstream request's headers.
    pub(crate) fn inject(&self, headers: &mut HeaderMap) {
        // Keep the client's header unless the gateway's span is certain to be recorded. A missing
        // parent span would split the trace.
        if self.parent.is_some() && !self.is_in_sample {
            return;
        }
        if self.parent.is_none() {
            // `tracestate` is meaningless without a valid `traceparent`.
            headers.remove(TRACESTATE);
        }
        let header = HeaderValue::from_bytes(&self.context.header());
        headers.insert(TRACEPARENT, header.expect("hex digits are a valid header value"));
    }

    /// Adds the trace ID to a response, so that the client can look up the request.
    pub(crate) fn add_response_header(&self, headers: &mut HeaderMap) {
        let id = format!("{:032x}", u128::from_be_bytes(self.context.trace));
        let id = HeaderValue::try_from(id).expect("hex digits are a valid header value");
        headers.insert(X_SYNOD_TRACE, id);
    }

    /// Prepares a later span for the same request, such as for a truncated response. If the request
    /// already has a span, `random` gives the new span's ID, and it becomes a child of the first.
    pub(crate) fn prepare_follow_up(&mut self, random: Option<u64>) {
        self.is_in_sample = false;
        if let Some(random) = random {
            let span = (random | 1).to_be_bytes();
            self.parent = Some(std::mem::replace(&mut self.context.span, span));
        }
    }
}

impl RequestInfo {
    pub(crate) fn span(&self, outcome: &SpanOutcome<'_>) -> RequestSpan {
        let micros = |time: Duration| u64::try_from(time.as_micros()).unwrap_or(u64::MAX);
        let now = unix_time();
        let path = self.uri.path();
        let is_boundary = |index: &usize| path.is_char_boundary(*index);
        let length = (0..=path.len().min(PATH_MAX)).rev().find(is_boundary).unwrap_or_default();
        let RequestTrace { context, parent, .. } = &self.trace;
        RequestSpan {
            trace: context.trace,
            span: context.span,
            parent: *parent,
            service: outcome.counters.service().to_owned(),
            route: outcome.counters.route().to_owned(),
            instance: outcome.instance.map(str::to_owned),
            method: self.method.to_string(),
            path: path[..length].to_owned(),
            status: outcome.status,
            started_us: micros(now.saturating_sub(self.started_at.elapsed())),
            took_us: micros(outcome.elapsed),
            held_us: micros(outcome.attempts.hold_time),
            retries: outcome.attempts.retries,
            ejections: outcome.attempts.ejections,
            cause: outcome.cause.map(|(code, message)| (code.to_owned(), message.to_string())),
        }
    }
}

/// Returns the trace context if there is exactly one valid `traceparent` header.
fn extract_context(headers: &HeaderMap) -> Option<TraceContext> {
    let mut incoming = headers.get_all(TRACEPARENT).iter();
    let (Some(incoming), None) = (incoming.next(), incoming.next()) else { return None };
    TraceContext::parse(incoming.as_bytes())
}

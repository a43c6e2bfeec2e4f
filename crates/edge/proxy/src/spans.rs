//! Requests as spans of their traces: those that failed, slow ones, and a sample of the rest.
//!
//! Each kind of span has a bound per second, and what nobody fetches is dropped, the oldest first. The bounds
//! are on the gateway's own spans only. A request without a trace begins one here, and its `traceparent`
//! always says "sampled": SDKs follow that flag, and would record nothing of a request that fails later. Of a
//! request that comes with a trace, the gateway is a part when both sample it; otherwise the header goes on as
//! it is.

use std::collections::VecDeque;
use std::fmt::Display;
use std::time::Duration;

use http::header::{HeaderMap, HeaderName, HeaderValue};
use http::{Method, Uri};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use synod_routing::TraceContext;
use synod_sys::clock::unix_time;
use tokio::time::Instant;

use crate::rate_limit::PerSecondLimit;
use crate::traffic::{RouteCounters, is_failure};

const TRACEPARENT: HeaderName = HeaderName::from_static("traceparent");
const TRACESTATE: HeaderName = HeaderName::from_static("tracestate");
const X_SYNOD_TRACE: HeaderName = HeaderName::from_static("x-synod-trace");

/// The cause of an answer that began and did not end.
pub(crate) const CUT_OFF: &str = "cut_off";
/// From when on an answer is slow.
pub(crate) const SLOW_THRESHOLD: Duration = Duration::from_secs(1);
/// How many spans of each kind are made in a second.
const SPANS_PER_SECOND: u32 = 100;
/// How many more each service and route has for failures and slow answers, which the others can't use up.
const RESERVE_PER_SECOND: u32 = 5;
/// How many wait to be fetched.
const BUFFERED_MAX: usize = 1000;
/// How much is told of a path, in bytes.
const PATH_MAX: usize = 1024;

/// How it went with a request so far.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct AttemptSummary {
    /// The place of the endpoint that was asked last in its cluster.
    pub(crate) endpoint: Option<usize>,
    pub(crate) hold_time: Duration,
    /// How often it was sent again.
    pub(crate) retries: u32,
}

/// A request that was served or refused.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RequestSpan {
    pub trace: [u8; 16],
    pub span: [u8; 8],
    /// Who sent the request, if that is known.
    pub parent: Option<[u8; 8]>,
    /// `<app>/<service>`; empty for one that reached none.
    pub service: String,
    /// The route; empty where the service was asked at its own address.
    pub route: String,
    /// The instance that was asked last.
    pub instance: Option<String>,
    pub method: String,
    /// The path, without a query.
    pub path: String,
    /// The answer's status; [`NO_RESPONSE`](crate::NO_RESPONSE) or 499 where the client left before.
    pub status: u16,
    /// When it came, in microseconds since the Unix epoch.
    #[serde(rename = "begun_us")]
    pub started_us: u64,
    /// How long it took until its answer began or it was given up, in microseconds.
    pub took_us: u64,
    /// How much of that it waited for an instance, in microseconds.
    pub held_us: u64,
    /// How often it was sent again.
    pub retries: u32,
    /// Why the gateway answered itself or nobody did, if so: a word for programs, and a line.
    pub cause: Option<(String, String)>,
}

impl RequestSpan {
    /// Whether it counts against the service.
    #[must_use]
    pub fn has_failed(&self) -> bool {
        is_failure(self.status) || self.cause.as_ref().is_some_and(|(code, _)| code == CUT_OFF)
    }
}

/// Spans that are to be fetched.
pub(crate) struct SpanRecorder {
    epoch: Instant,
    sampled: PerSecondLimit,
    failed: PerSecondLimit,
    slow: PerSecondLimit,
    buffer: Mutex<VecDeque<RequestSpan>>,
}

/// A request's place in its trace.
pub(crate) struct RequestTrace {
    /// With the gateway's own span.
    context: TraceContext,
    parent: Option<[u8; 8]>,
    /// Whether the gateway's span is made however the request ends.
    is_in_sample: bool,
}

/// What a span says of a request from its beginning on.
pub(crate) struct RequestInfo {
    pub(crate) started_at: Instant,
    pub(crate) method: Method,
    pub(crate) uri: Uri,
    pub(crate) trace: RequestTrace,
}

/// What became of a request.
pub(crate) struct SpanOutcome<'a> {
    pub(crate) counters: &'a RouteCounters,
    pub(crate) instance: Option<&'a str>,
    pub(crate) status: u16,
    pub(crate) elapsed: Duration,
    pub(crate) attempts: AttemptSummary,
    /// A word for programs, and a line.
    pub(crate) cause: Option<(&'static str, &'a dyn Display)>,
}

impl Default for SpanRecorder {
    fn default() -> Self {
        let (sampled, failed, slow) = Default::default();
        Self { epoch: Instant::now(), sampled, failed, slow, buffer: Mutex::default() }
    }
}

impl SpanRecorder {
    /// Finds the trace that a request belongs to, or begins one.
    pub(crate) fn trace(
        &self,
        headers: &HeaderMap,
        now: Instant,
        random: impl Fn() -> u64,
    ) -> RequestTrace {
        let incoming = extract_context(headers);
        let is_sampled = incoming.is_none_or(|incoming| incoming.is_sampled);
        let trace = incoming.map_or_else(
            || {
                let (high, low) = (random(), random());
                // Never all zeros, whatever is drawn.
                (u128::from(high) << 64 | u128::from(low | 1)).to_be_bytes()
            },
            |incoming| incoming.trace,
        );
        let span = (random() | 1).to_be_bytes();
        RequestTrace {
            context: TraceContext { trace, span, is_sampled },
            parent: incoming.map(|incoming| incoming.span),
            is_in_sample: is_sampled
                && self.sampled.try_acquire(self.second(now), SPANS_PER_SECOND),
        }
    }

    /// Makes a span of a request that has its answer or gets none, if it is to have one; whether it is.
    pub(crate) fn record(&self, request: &RequestInfo, outcome: &SpanOutcome<'_>) -> bool {
        let second = || self.second(request.started_at + outcome.elapsed);
        let has_failed = is_failure(outcome.status) || outcome.cause.is_some();
        let is_slow = outcome.elapsed >= SLOW_THRESHOLD;
        let should_record = request.trace.is_in_sample
            || has_failed && self.failed.try_acquire(second(), SPANS_PER_SECOND)
            || is_slow && self.slow.try_acquire(second(), SPANS_PER_SECOND)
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

    /// The spans that were made since this was last called.
    pub(crate) fn take(&self) -> Vec<RequestSpan> {
        std::mem::take(&mut *self.buffer.lock()).into()
    }

    fn second(&self, now: Instant) -> u32 {
        u32::try_from(now.saturating_duration_since(self.epoch).as_secs()).unwrap_or(u32::MAX)
    }
}

impl RequestTrace {
    /// Has whoever gets these headers go on with the trace.
    pub(crate) fn inject(&self, headers: &mut HeaderMap) {
        // A span that may never be made would cut the trace in two.
        if self.parent.is_some() && !self.is_in_sample {
            return;
        }
        if self.parent.is_none() {
            // It belongs to a header that is missing or not sound.
            headers.remove(TRACESTATE);
        }
        let header = HeaderValue::from_bytes(&self.context.header());
        headers.insert(TRACEPARENT, header.expect("hex digits may stand in a header"));
    }

    /// Names the trace in an answer, so that its client can ask what became of it.
    pub(crate) fn add_response_header(&self, headers: &mut HeaderMap) {
        let id = format!("{:032x}", u128::from_be_bytes(self.context.trace));
        let id = HeaderValue::try_from(id).expect("hex digits may stand in a header");
        headers.insert(X_SYNOD_TRACE, id);
    }

    /// Prepares for a later span, which the sample has no room for. With `random` it is a part of the one
    /// that was made.
    pub(crate) fn prepare_follow_up(&mut self, random: Option<u64>) {
        self.is_in_sample = false;
        if let Some(random) = random {
            let span = (random | 1).to_be_bytes();
            self.parent = Some(std::mem::replace(&mut self.context.span, span));
        }
    }
}

impl RequestInfo {
    fn span(&self, outcome: &SpanOutcome<'_>) -> RequestSpan {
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
            cause: outcome.cause.map(|(code, message)| (code.to_owned(), message.to_string())),
        }
    }
}

/// The trace that the headers name, if they name one.
fn extract_context(headers: &HeaderMap) -> Option<TraceContext> {
    let mut incoming = headers.get_all(TRACEPARENT).iter();
    let (Some(incoming), None) = (incoming.next(), incoming.next()) else { return None };
    TraceContext::parse(incoming.as_bytes())
}

//! What is told of a request after its answer has begun.

use std::fmt::Display;
use std::sync::Arc;

use crate::downstream::Downstream;
use crate::spans::{AttemptSummary, RequestInfo, SpanOutcome};
use crate::traffic::RouteCounters;

/// Goes with an answer's body. It is made of what the request had, so it costs no allocation.
pub(crate) struct TruncationReporter {
    pub(crate) downstream: Arc<Downstream>,
    pub(crate) request: RequestInfo,
    pub(crate) counters: Arc<RouteCounters>,
    pub(crate) status: u16,
    /// Whether the request has a span already.
    pub(crate) has_span: bool,
}

impl TruncationReporter {
    /// The endpoint does not send the rest. The request stays counted by the status that its client was told.
    #[cold]
    pub(crate) fn report(mut self, reason: &dyn Display) {
        let shared = &self.downstream.shared;
        self.request.trace.prepare_follow_up(self.has_span.then(|| shared.random()));
        let message = format!("the answer of {} was cut off: {reason}", self.counters.service());
        let outcome = SpanOutcome {
            counters: &self.counters,
            instance: None,
            status: self.status,
            elapsed: self.request.started_at.elapsed(),
            attempts: AttemptSummary::default(),
            cause: Some((crate::spans::CUT_OFF, &message)),
        };
        shared.spans.record(&self.request, &outcome);
    }
}

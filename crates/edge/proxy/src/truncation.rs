//! Records responses that fail after their head was sent.

use std::fmt::Display;
use std::sync::Arc;

use crate::downstream::Downstream;
use crate::spans::{AttemptSummary, RequestInfo, SpanOutcome};
use crate::traffic::RouteCounters;

/// Accompanies a response body to report its truncation. It reuses the request's data and does not
/// allocate.
pub(crate) struct TruncationReporter {
    pub(crate) downstream: Arc<Downstream>,
    pub(crate) request: RequestInfo,
    pub(crate) counters: Arc<RouteCounters>,
    pub(crate) status: u16,
    /// Whether the request has a span already.
    pub(crate) has_span: bool,
}

impl TruncationReporter {
    /// Records a span for the truncated response. The request stays counted under the status that
    /// the client received.
    #[cold]
    pub(crate) fn report(mut self, reason: &dyn Display) {
        let proxy = &self.downstream.proxy;
        self.request.trace.prepare_follow_up(self.has_span.then(|| proxy.random()));
        let message =
            format!("the response from {} was cut off: {reason}", self.counters.service());
        let outcome = SpanOutcome {
            counters: &self.counters,
            instance: None,
            status: self.status,
            elapsed: self.request.started_at.elapsed(),
            attempts: AttemptSummary::default(),
            cause: Some((crate::spans::TRUNCATED_CODE, &message)),
        };
        proxy.spans.record(&self.request, &outcome);
    }
}

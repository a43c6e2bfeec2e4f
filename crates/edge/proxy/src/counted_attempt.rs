//! Counts one attempt to reach an instance, for the gate of a rollout.
//!
//! An attempt counts when its response starts, because a stream may outlast the step. A later
//! failure adds only the error. An attempt that is dropped without an outcome does not count.

use std::fmt::Display;
use std::sync::Arc;
use std::time::Duration;

use http::HeaderMap;
use synod_policy::grpc_as_http_status;
use synod_rollout::{StepSample, VersionSample};
use synod_routing::EndpointVersion;
use tokio::time::Instant;

use crate::RequestSpan;
use crate::balancer::PickedEndpoint;
use crate::error_headers::GRPC_STATUS;
use crate::rollout::StepCounter;
use crate::route_match::RouteMatch;
use crate::spans::{AttemptSummary, RequestInfo, SpanOutcome};
use crate::traffic::{RouteCounters, is_failure};

/// The error code in the span of a failed attempt.
const FAILED_CODE: &str = "canary_failed";

pub(crate) struct CountedAttempt {
    step: Arc<StepCounter>,
    is_canary: bool,
    started_at: Instant,
    /// The status under which the attempt is counted.
    status: Option<u16>,
    /// Set for a request to the canary.
    source: Option<SpanSource>,
}

struct SpanSource {
    request: RequestInfo,
    counters: Arc<RouteCounters>,
    instance: String,
    span_id: u64,
}

impl CountedAttempt {
    /// Returns `None` if no gate compares the endpoint's version.
    pub(crate) fn new(endpoint: &PickedEndpoint<'_>) -> Option<Self> {
        let step = endpoint.step?.clone();
        let is_canary = match endpoint.cluster.split.as_ref()?.versions[endpoint.index] {
            EndpointVersion::Canary => true,
            EndpointVersion::Obsolete => return None,
            EndpointVersion::Stable => false,
        };
        Some(Self { step, is_canary, started_at: Instant::now(), status: None, source: None })
    }

    /// Counts a connection to a TCP port. It has no latency, because the kernel accepts it.
    pub(crate) fn count_connection(endpoint: &PickedEndpoint<'_>, has_failed: bool) {
        if let Some(this) = Self::new(endpoint) {
            this.version(&mut this.step.lock().sample).record(Duration::ZERO, has_failed);
        }
    }

    pub(crate) fn with_span(
        self,
        request: &RequestInfo,
        route: &RouteMatch,
        endpoint: &PickedEndpoint<'_>,
        span_id: u64,
    ) -> Self {
        let source = self.is_canary.then(|| SpanSource {
            request: request.clone(),
            counters: route.counters.clone(),
            instance: endpoint.instance.to_owned(),
            span_id,
        });
        Self { source, ..self }
    }

    /// Excludes the time before `at` from the latency.
    pub(crate) fn start_timer(&mut self, at: Instant) {
        self.started_at = self.started_at.max(at);
    }

    pub(crate) fn respond(&mut self, status: u16) {
        self.record(status, None);
    }

    /// `status` must be a failure.
    pub(crate) fn fail(mut self, status: u16, reason: &dyn Display) {
        self.record(status, Some(reason));
    }

    pub(crate) fn check_trailers(self, trailers: &HeaderMap) {
        if let Some(code) = trailers.get(GRPC_STATUS)
            && let Some(status) = grpc_as_http_status(code.as_bytes())
        {
            self.fail(
                status,
                &format_args!("it returned gRPC status {}", code.as_bytes().escape_ascii()),
            );
        }
    }

    fn record(&mut self, status: u16, reason: Option<&dyn Display>) {
        let (latency, has_failed) = (self.started_at.elapsed(), is_failure(status));
        let mut counts = self.step.lock();
        let version = self.version(&mut counts.sample);
        match self.status.replace(status) {
            None => version.record(latency, has_failed),
            Some(earlier) if is_failure(earlier) => return,
            Some(_) => version.errors += 1,
        }
        let Some(source) = &mut self.source else { return };
        source.request.started_at = self.started_at;
        if has_failed {
            counts.failed_span.get_or_insert_with(|| source.span(status, latency, reason));
        } else if latency > counts.slowest {
            counts.slowest = latency;
            counts.slow_span = Some(source.span(status, latency, None));
        }
    }

    fn version<'a>(&self, sample: &'a mut StepSample) -> &'a mut VersionSample {
        if self.is_canary { &mut sample.canary } else { &mut sample.stable }
    }
}

impl SpanSource {
    /// Returns a child of the request's span.
    fn span(
        &mut self,
        status: u16,
        elapsed: Duration,
        reason: Option<&dyn Display>,
    ) -> RequestSpan {
        let mut request = self.request.clone();
        // A slow attempt that later fails has two spans.
        self.span_id = self.span_id.rotate_left(1);
        request.trace.prepare_follow_up(Some(self.span_id));
        request.span(&SpanOutcome {
            counters: &self.counters,
            instance: Some(&self.instance),
            status,
            elapsed,
            attempts: AttemptSummary::default(),
            cause: reason.map(|reason| (FAILED_CODE, reason)),
        })
    }
}

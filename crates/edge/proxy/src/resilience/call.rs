//! The deadline and the attempts of one call.

use std::time::Duration;

use http::header::{CONTENT_TYPE, HeaderMap, HeaderName, HeaderValue};
use synod_policy::{CallLimits, format_grpc_timeout, parse_grpc_timeout, parse_timeout_ms};
use synod_routing::{EndpointAddress, RouteTimeout, is_grpc};
use tokio::time::Instant;

use super::ResilienceState;

pub(crate) const GRPC_TIMEOUT: HeaderName = HeaderName::from_static("grpc-timeout");
pub(crate) const TIMEOUT_MS: HeaderName = HeaderName::from_static("synod-timeout-ms");

pub(crate) struct ResilientCall {
    pub(super) started_at: Instant,
    pub(super) limits: CallLimits,
    /// The `deadline` setting, shortened by the caller and by the route's timeout.
    pub(crate) deadline: Option<Duration>,
    /// The time limit, with or without a `deadline`.
    total: Option<Duration>,
    pub(crate) tried: Vec<EndpointAddress>,
    /// The number of attempts that an instance received.
    pub(crate) attempts: u32,
}

impl ResilientCall {
    pub(crate) fn start(
        state: &ResilienceState,
        headers: &HeaderMap,
        started_at: Instant,
        timeout: Option<RouteTimeout>,
    ) -> Self {
        if state.settings.retry.is_some() {
            state.budget.lock().record_request(state.epoch.elapsed());
        }
        let (total, idle) = match timeout {
            Some(RouteTimeout::Total(max)) => (Some(max), None),
            Some(RouteTimeout::Idle(max)) => (None, Some(max)),
            Some(RouteTimeout::Upload(_)) | None => (None, None),
        };
        let total = total.into_iter().chain(state.settings.deadline).min();
        let limits = CallLimits { configured: total.or(idle), caller: caller_timeout(headers) };
        let total = total.into_iter().chain(limits.caller).min();
        let deadline = state.settings.deadline.and(total);
        Self { started_at, limits, deadline, total, tried: Vec::new(), attempts: 0 }
    }

    pub(crate) fn remaining(&self) -> Duration {
        self.total.unwrap_or(Duration::MAX).saturating_sub(self.started_at.elapsed())
    }

    /// Tells the service how much of the deadline remains.
    pub(crate) fn propagate(&self, headers: &mut HeaderMap) {
        if self.deadline.is_none() {
            return;
        }
        let (name, value) = match headers.get(CONTENT_TYPE).is_some_and(|it| is_grpc(it.as_bytes()))
        {
            true => (GRPC_TIMEOUT, format_grpc_timeout(self.remaining())),
            false => (TIMEOUT_MS, self.remaining().as_millis().max(1).to_string()),
        };
        headers.remove(TIMEOUT_MS);
        headers
            .insert(name, HeaderValue::try_from(value).expect("a timeout is a valid header value"));
    }
}

/// Returns the time for which the caller is willing to wait. Ignores malformed headers.
pub(crate) fn caller_timeout(headers: &HeaderMap) -> Option<Duration> {
    let values = |name| headers.get_all(name).into_iter().map(HeaderValue::as_bytes);
    let grpc = values(GRPC_TIMEOUT).filter_map(parse_grpc_timeout);
    grpc.chain(values(TIMEOUT_MS).filter_map(parse_timeout_ms)).min()
}

//! Reports each attempt to the balancer exactly once, even if its future is dropped.

use std::time::Duration;

use http::Response;
use synod_policy::{AttemptOutcome, AttemptTicket, CallLimits, grpc_as_http_status};
use synod_routing::{EndpointAddress, UpstreamCluster};
use tokio::time::Instant;

use super::{ResilienceState, ResilientCall, addresses};
use crate::balancer::EndpointRank;
use crate::request_body::UploadProgress;
use crate::traffic::RouteCounters;

pub(crate) struct Attempt<'a> {
    /// The index in the cluster's endpoints.
    pub(crate) endpoint: usize,
    state: &'a ResilienceState,
    cluster: &'a UpstreamCluster,
    counters: &'a RouteCounters,
    /// `None` once the outcome is reported.
    ticket: Option<AttemptTicket<EndpointAddress>>,
    limits: CallLimits,
    call_started_at: Instant,
    /// The time at which sending began, and its progress.
    sending: Option<(Instant, UploadProgress)>,
}

impl<'a> Attempt<'a> {
    /// Picks an endpoint, or returns `None` if none is available.
    pub(crate) fn pick(
        state: &'a ResilienceState,
        cluster: &'a UpstreamCluster,
        mut ranks: Vec<Option<EndpointRank>>,
        counters: &'a RouteCounters,
        call: &ResilientCall,
        random: u64,
    ) -> Option<Self> {
        let (mut candidates, now) = (addresses(cluster), state.epoch.elapsed());
        // Empty unless a rollout excludes endpoints.
        let mut indexes = Vec::new();
        if ranks.contains(&None) {
            indexes.extend((0..ranks.len()).filter(|index| ranks[*index].is_some()));
            candidates = indexes.iter().map(|index| candidates[*index].clone()).collect();
            ranks.retain(Option::is_some);
        }
        let ticket =
            state.balancer.lock().pick_ranked(&candidates, &ranks, &call.tried, now, random)?;
        Some(Self {
            endpoint: indexes.get(ticket.index).copied().unwrap_or(ticket.index),
            state,
            cluster,
            counters,
            ticket: Some(ticket),
            limits: call.limits,
            call_started_at: call.started_at,
            sending: None,
        })
    }

    pub(crate) fn start_sending(&mut self, upload: UploadProgress) {
        self.sending = Some((Instant::now(), upload));
    }

    /// Returns the time since the endpoint has had the whole request, which excludes the time that
    /// a slow client takes.
    fn wait_time(&self) -> Option<Duration> {
        let (since, upload) = self.sending.as_ref().filter(|(_, upload)| upload.is_complete())?;
        Some(upload.last_sent_at().map_or(*since, |at| at.max(*since)).elapsed())
    }

    /// Completes when the endpoint has had the whole request for `retry.timeout`, and returns that.
    pub(crate) async fn timed_out(&self) -> Duration {
        let Some(timeout) = self.state.settings.retry.as_ref().and_then(|retry| retry.timeout)
        else {
            return std::future::pending().await;
        };
        loop {
            match timeout.saturating_sub(self.wait_time().unwrap_or_default()) {
                Duration::ZERO => return timeout,
                rest => tokio::time::sleep(rest).await,
            }
        }
    }

    pub(crate) fn outcome(&self, status: u16) -> AttemptOutcome {
        self.limits.response_outcome(status, self.call_started_at.elapsed(), self.wait_time())
    }

    /// Reports the outcome, and returns whether it ejected the endpoint.
    pub(crate) fn finish(&mut self, outcome: AttemptOutcome) -> bool {
        let Some(ticket) = self.ticket.take() else { return false };
        let (latency, now) = (self.wait_time().unwrap_or_default(), self.state.epoch.elapsed());
        let is_ejected = self.state.balancer.lock().finish(&ticket, outcome, latency, now);
        if is_ejected {
            self.counters.record_ejection();
            let instance = &self.cluster.endpoints[self.endpoint].instance;
            tracing::warn!(service = self.cluster.service, instance, "ejected a failing instance");
        }
        is_ejected
    }
}

impl Drop for Attempt<'_> {
    fn drop(&mut self) {
        if self.ticket.is_some() {
            self.finish(self.limits.cancelled_outcome(self.wait_time()));
        }
    }
}

/// Returns the response's status, or the equivalent of the gRPC status in its head.
pub(crate) fn effective_status<B>(response: &Response<B>) -> u16 {
    let grpc = response.headers().get("grpc-status");
    grpc.and_then(|code| grpc_as_http_status(code.as_bytes())).unwrap_or(response.status().as_u16())
}

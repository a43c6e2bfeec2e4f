//! Sends a request whose route or service has resilience settings.

use std::time::Duration;

use synod_policy::{AttemptOutcome, retry_delay};
use synod_routing::{ErrorCause, RouteTimeout, VersionChoice};
use synod_spec::Retry;
use tokio::time::{Instant, sleep};

use super::{OutboundRequest, UpstreamResponse};
use crate::balancer::PickedEndpoint;
use crate::hold::{AttemptError, HoldWaiter, RetryWindow};
use crate::pool::ReusePolicy;
use crate::proxy_state::ProxyState;
use crate::resilience::{Attempt, ResilienceState, ResilientCall, effective_status};
use crate::route_match::RouteMatch;

enum AttemptResult {
    /// The instance may have processed the request, so only `retry` permits another attempt.
    Sent(Result<UpstreamResponse, ErrorCause>),
    /// A pooled connection had closed, and the request can be sent on a new one.
    StaleConnection,
    Unsent(AttemptError),
}

impl OutboundRequest<'_> {
    /// Applies the route's resilience settings. Returns the call's deadline, if it has one, which
    /// the caller must enforce instead of `timeout`.
    pub(crate) fn start_call(
        &mut self,
        route: &RouteMatch,
        started_at: Instant,
        timeout: Option<RouteTimeout>,
    ) -> Option<Duration> {
        let call =
            ResilientCall::start(route.resilience.as_ref()?, &self.headers, started_at, timeout);
        self.call.insert(Box::new(call)).deadline
    }

    /// Like [`Self::try_endpoints`], but picks by health, and retries as configured.
    pub(super) async fn try_resiliently(
        &mut self,
        route: &RouteMatch,
        state: &ResilienceState,
        call: &mut ResilientCall,
        proxy: &ProxyState,
        waiter: &mut HoldWaiter<'_>,
    ) -> Result<UpstreamResponse, AttemptError> {
        let retry = state.settings.retry.as_ref().filter(|retry| {
            !self.is_upgrade && retry.methods.iter().any(|method| method == self.method.as_str())
        });
        self.has_retry_policy = retry.is_some();
        let choice = self.choice;
        let (mut endpoints_left, mut next) = (route.endpoints_max(choice), None);
        loop {
            let mut attempt =
                next.take().map_or_else(|| pick(route, choice, state, call, proxy), Ok)?;
            let endpoint = route.snapshot.endpoint(route.cluster, attempt.endpoint);
            self.start_attempt(route, &endpoint, proxy);
            let (result, outcome) = self.try_once(&endpoint, &mut attempt, call, waiter).await;
            self.state.attempts.ejections += u32::from(attempt.finish(outcome));
            match result {
                AttemptResult::Sent(result) => {
                    call.attempts += 1;
                    // The result is kept until the next attempt is certain.
                    if let Some(retry) = retry.filter(|retry| call.attempts < retry.attempts)
                        && let Some(cause) = retry_cause(retry, &result, &endpoint)
                        && let delay = retry_delay(retry.backoff, call.attempts, proxy.random())
                        && delay < call.remaining()
                        && self.can_resend()
                        && let Ok(attempt) = pick(route, choice, state, call, proxy)
                        && state.try_retry(retry.budget_percent)
                        && self.rewind()
                    {
                        drop(result);
                        (next, self.interrupted) = (Some(attempt), Some(Box::new(cause)));
                        self.state.expects_continue = false;
                        sleep(delay).await;
                        self.count_retry(route);
                    } else {
                        return Ok(result?);
                    }
                }
                AttemptResult::StaleConnection => self.count_retry(route),
                AttemptResult::Unsent(error) => {
                    endpoints_left = endpoints_left.saturating_sub(1);
                    if endpoints_left == 0 || endpoint.pool.in_flight().is_closed() {
                        return Err(error);
                    }
                }
            }
        }
    }

    async fn try_once(
        &mut self,
        endpoint: &PickedEndpoint<'_>,
        attempt: &mut Attempt<'_>,
        call: &mut ResilientCall,
        waiter: &mut HoldWaiter<'_>,
    ) -> (AttemptResult, AttemptOutcome) {
        call.tried.push(endpoint.pool.connector.address.clone());
        waiter.wait_for_turn().await;
        let mut lease = match endpoint
            .pool
            .lease(self.reuse, self.share, self.state.certificate())
            .await
        {
            Ok(lease) => lease,
            Err(error) => {
                let outcome = match endpoint.pool.is_at_fault(&error) {
                    true => AttemptOutcome::Failure,
                    false => AttemptOutcome::Unknown,
                };
                return (AttemptResult::Unsent(self.checkout_failed(endpoint, &error)), outcome);
            }
        };
        waiter.release_permit();
        call.propagate(&mut self.headers);
        attempt.start_sending(self.state.progress.clone());
        let may_be_stale = lease.is_reused() && self.reuse != ReusePolicy::New;
        let result = tokio::select! {
            // A response that has arrived wins over the timeout.
            biased;
            result = self.send(endpoint, &mut lease, may_be_stale) => result,
            after = attempt.timed_out() => {
                let cause = ErrorCause::Timeout { service: endpoint.cluster.service.clone(), after };
                self.state.fail_attempt(cause.status(), &cause);
                return (AttemptResult::Sent(Err(cause)), AttemptOutcome::Failure);
            }
        };
        let status = result.as_ref().map_or_else(|error| error.cause.status(), effective_status);
        let result = match result {
            Ok(response) => AttemptResult::Sent(Ok((response, lease))),
            Err(AttemptError { cause, retry: RetryWindow::None }) => {
                AttemptResult::Sent(Err(cause))
            }
            Err(_) if may_be_stale => {
                self.reuse = ReusePolicy::New;
                return (AttemptResult::StaleConnection, AttemptOutcome::Unknown);
            }
            Err(error) => AttemptResult::Unsent(error),
        };
        (result, attempt.outcome(status))
    }

    /// An incomplete body is still being read by the previous attempt's connection.
    fn can_resend(&self) -> bool {
        self.state.progress.is_complete()
            && self.replay.as_ref().is_none_or(super::BodyReplay::is_buffered)
    }
}

fn pick<'a>(
    route: &'a RouteMatch,
    choice: VersionChoice,
    state: &'a ResilienceState,
    call: &ResilientCall,
    proxy: &ProxyState,
) -> Result<Attempt<'a>, AttemptError> {
    let cluster = route.snapshot.config.cluster(route.cluster);
    if let Some(after) = call.deadline.filter(|_| call.remaining().is_zero()) {
        return Err(ErrorCause::DeadlineExceeded { service: cluster.service.clone(), after }.into());
    }
    let ranks = route.snapshot.ranks(route.cluster, choice);
    Attempt::pick(state, cluster, ranks, &route.counters, call, proxy.random()).ok_or_else(|| {
        let no_endpoints = route.pick(choice, &[]).err();
        no_endpoints.unwrap_or(ErrorCause::CircuitOpen { service: cluster.service.clone() }.into())
    })
}

/// Returns the failure in `result`, if `retry` applies to it.
fn retry_cause(
    retry: &Retry,
    result: &Result<UpstreamResponse, ErrorCause>,
    endpoint: &PickedEndpoint<'_>,
) -> Option<ErrorCause> {
    match result.as_ref().map(|(response, _)| effective_status(response)) {
        Ok(status) => retry.on.contains(&status).then(|| ErrorCause::UpstreamFailed {
            service: endpoint.cluster.service.clone(),
            instance: endpoint.instance.to_owned(),
            reason: format!("it returned status {status}, and the retry reached no instance"),
        }),
        Err(cause) => (cause.status() >= 500).then(|| cause.clone()),
    }
}

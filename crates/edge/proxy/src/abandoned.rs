//! A request whose client left before the answer began.

use std::fmt;
use std::time::Duration;

use tokio::time::Instant;

use crate::NO_RESPONSE;
use crate::request_state::RequestState;
use crate::spans::SLOW_THRESHOLD;

/// What nginx logs for a client that has left.
const CLIENT_CLOSED_REQUEST: u16 = 499;

/// What is known of such a request when it is given up.
pub(crate) struct AbandonedRequest<'a> {
    pub(crate) state: &'a RequestState,
    pub(crate) service: &'a str,
    /// The instance that was asked last.
    pub(crate) instance: Option<&'a str>,
    pub(crate) started_at: Instant,
    /// Earlier than now by HTTP/1.1, where a client that has left looks like one that only listens.
    pub(crate) disconnected_at: Instant,
}

impl AbandonedRequest<'_> {
    /// The word for programs.
    pub(crate) const CODE: &'static str = "client_left";

    /// It counts against the service only if that has had the whole request for long, and owed an answer.
    pub(crate) fn status(&self) -> u16 {
        let RequestState { progress, hold_cause, may_idle, .. } = self.state;
        let idle_time = progress.last_sent_at().unwrap_or(self.started_at).elapsed();
        let is_response_due = hold_cause.is_some() || progress.is_complete() && !may_idle;
        if is_response_due && idle_time >= SLOW_THRESHOLD {
            NO_RESPONSE
        } else {
            CLIENT_CLOSED_REQUEST
        }
    }

    fn wait_time(&self) -> Duration {
        self.disconnected_at.saturating_duration_since(self.started_at)
    }
}

impl fmt::Display for AbandonedRequest<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "the client left after {:.1} s", self.wait_time().as_secs_f64())?;
        match (&self.state.hold_cause, self.instance) {
            (Some(cause), _) => write!(f, " while its request was held: {cause}"),
            (None, Some(instance)) => {
                write!(f, ", and {instance} of {} had not answered", self.service)
            }
            (None, None) => Ok(()),
        }
    }
}

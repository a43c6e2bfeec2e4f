//! Classifies requests whose client disconnected before the response started.

use std::fmt;
use std::time::Duration;

use tokio::time::Instant;

use crate::NO_RESPONSE;
use crate::request_state::RequestState;
use crate::spans::SLOW_THRESHOLD;

/// The status that nginx logs when the client disconnects.
pub(crate) const CLIENT_CLOSED_REQUEST: u16 = 499;

/// A request whose client disconnected before the response started.
pub(crate) struct AbandonedRequest<'a> {
    pub(crate) state: &'a RequestState,
    pub(crate) service: &'a str,
    /// The last instance tried.
    pub(crate) instance: Option<&'a str>,
    pub(crate) started_at: Instant,
    /// May be well in the past for HTTP/1.1, where a disconnect looks like a half-close.
    pub(crate) disconnected_at: Instant,
}

impl AbandonedRequest<'_> {
    /// The error code in the request's span.
    pub(crate) const CODE: &'static str = "client_left";

    /// Returns the status to record. It counts as a service failure only if a response was due and
    /// the request made no progress for [`SLOW_THRESHOLD`].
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
        write!(f, "the client disconnected after {:.1} s", self.wait_time().as_secs_f64())?;
        match (&self.state.hold_cause, self.instance) {
            (Some(cause), _) => write!(f, " while its request was held: {cause}"),
            (None, Some(instance)) => {
                write!(f, ", and {instance} of {} had not responded", self.service)
            }
            (None, None) => Ok(()),
        }
    }
}

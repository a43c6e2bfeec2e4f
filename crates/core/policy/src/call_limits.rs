//! Decides whether a failed attempt counts against its instance, or was its caller's fault.

use std::time::Duration;

use crate::AttemptOutcome;

/// The time limits of a call. In its methods, `waited` is the time for which the instance had the
/// whole request, or `None` if the client had not sent all of it.
#[derive(Clone, Copy, Debug)]
pub struct CallLimits {
    /// The limit in the manifest.
    pub configured: Option<Duration>,
    /// The limit in the request's headers.
    pub caller: Option<Duration>,
}

impl CallLimits {
    /// Classifies a `status` that arrived `elapsed` after the start of the call.
    #[must_use]
    pub fn response_outcome(
        self,
        status: u16,
        elapsed: Duration,
        waited: Option<Duration>,
    ) -> AttemptOutcome {
        // Services report an expired deadline with all kinds of errors, and often a little early.
        let ran_out = |caller| !self.is_enough(caller) && (status == 504 || elapsed >= caller / 2);
        match status {
            _ if !matches!(status, 500 | 502..=504) => AttemptOutcome::Success,
            _ if waited.is_none() || self.caller.is_some_and(ran_out) => AttemptOutcome::Unknown,
            _ => AttemptOutcome::Failure,
        }
    }

    /// Classifies an attempt that was cancelled by a deadline or by a disconnect.
    #[must_use]
    pub fn cancelled_outcome(self, waited: Option<Duration>) -> AttemptOutcome {
        match waited {
            Some(waited) if self.is_enough(waited) => AttemptOutcome::Failure,
            _ => AttemptOutcome::Unknown,
        }
    }

    /// Returns whether an instance must respond within `time`. It never gets the whole limit.
    fn is_enough(self, time: Duration) -> bool {
        self.configured.is_some_and(|limit| time >= limit - limit / 10)
    }
}

/// Returns the HTTP equivalent of a `grpc-status` that reports a failure of the server.
#[must_use]
pub fn grpc_as_http_status(code: &[u8]) -> Option<u16> {
    match code {
        // UNKNOWN, INTERNAL and DATA_LOSS
        b"2" | b"13" | b"15" => Some(500),
        // UNAVAILABLE
        b"14" => Some(503),
        // DEADLINE_EXCEEDED
        b"4" => Some(504),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::AttemptOutcome::{Failure, Success, Unknown};
    use super::*;

    #[test]
    fn faults_of_the_caller_do_not_count() {
        let ms = Duration::from_millis;
        for (caller, status, waited, expected) in [
            (None, Some(404), Some(1), Success),
            (None, Some(501), Some(1), Success),
            (None, Some(500), Some(1), Failure),
            (None, Some(502), None, Unknown),
            (Some(100), Some(503), Some(1), Failure),
            (Some(100), Some(504), Some(1), Unknown),
            (Some(100), Some(500), Some(95), Unknown),
            (Some(5000), Some(504), Some(995), Failure),
            (Some(800), None, Some(800), Unknown),
            (None, None, None, Unknown),
            (None, None, Some(995), Failure),
        ] {
            let limits = CallLimits { configured: Some(ms(1000)), caller: caller.map(ms) };
            let waited = waited.map(ms);
            let outcome = match status {
                Some(status) => limits.response_outcome(status, waited.unwrap_or_default(), waited),
                None => limits.cancelled_outcome(waited),
            };
            assert_eq!(outcome, expected, "{caller:?} {status:?} {waited:?}");
        }
    }
}

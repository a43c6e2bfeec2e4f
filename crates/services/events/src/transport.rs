//! An event on its way to a service, and what came of it.

use std::sync::Arc;
use std::time::Duration;

use synod_delivery::AttemptOutcome;
use synod_spec::Subscription;
use synod_store::BoxFuture;

use crate::event::CloudEvent;

/// Brings events to services.
pub type PushTransport = Arc<dyn Fn(PushRequest) -> BoxFuture<'static, PushResult> + Send + Sync>;

/// An event on its way to a service.
#[derive(Clone, Debug)]
pub struct PushRequest {
    pub app: Arc<str>,
    /// Who wants it.
    pub subscription: Arc<Subscription>,
    /// Counts the attempts since the daemon began, from 1.
    pub attempt: u32,
    pub event: Arc<CloudEvent>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum PushResult {
    /// No instance is there to take it. That is no failure of the event.
    Unavailable {
        /// Who says so, and why.
        reason: String,
    },
    /// An answer by HTTP.
    Response {
        status: u16,
        /// How long the service wants to be left alone.
        retry_after: Option<Duration>,
        /// The beginning of what it said.
        text: String,
    },
    /// The event is kept no longer, so nobody was asked.
    EventRemoved,
    /// The answer did not come.
    ConnectionFailed { reason: String },
    /// No answer came in time.
    TimedOut {
        /// How long it was waited for.
        reason: String,
    },
}

impl PushResult {
    /// What it means for the event; `None` when nobody was asked.
    pub(crate) fn outcome(&self) -> Option<AttemptOutcome> {
        match self {
            Self::Unavailable { .. } => None,
            // There is nothing left to deliver.
            Self::EventRemoved | Self::Response { status: 200..=299, .. } => {
                Some(AttemptOutcome::Accepted)
            }
            // The service understood the event, or never will.
            Self::Response { status: 400 | 410 | 413 | 414 | 415 | 422 | 431, .. } => {
                Some(AttemptOutcome::Rejected)
            }
            Self::Response { retry_after, .. } => {
                Some(AttemptOutcome::Failed { retry_after: *retry_after })
            }
            Self::ConnectionFailed { .. } => Some(AttemptOutcome::Failed { retry_after: None }),
            Self::TimedOut { .. } => Some(AttemptOutcome::TimedOut),
        }
    }

    /// The same for people.
    pub(crate) fn reason(&self) -> String {
        match self {
            Self::Unavailable { reason }
            | Self::ConnectionFailed { reason }
            | Self::TimedOut { reason } => reason.clone(),
            Self::EventRemoved => "is kept no longer".to_owned(),
            Self::Response { status, text, .. } if text.is_empty() => format!("answered {status}"),
            Self::Response { status, text, .. } => format!("answered {status}: {text}"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn maps_status_to_outcome() {
        let retry_after = Some(Duration::from_secs(9));
        let outcome =
            |status| PushResult::Response { status, retry_after, text: String::new() }.outcome();
        for (status, expected) in [
            (200, AttemptOutcome::Accepted),
            (204, AttemptOutcome::Accepted),
            (302, AttemptOutcome::Failed { retry_after }),
            (400, AttemptOutcome::Rejected),
            (404, AttemptOutcome::Failed { retry_after }),
            (410, AttemptOutcome::Rejected),
            (413, AttemptOutcome::Rejected),
            (415, AttemptOutcome::Rejected),
            (422, AttemptOutcome::Rejected),
            (431, AttemptOutcome::Rejected),
            (429, AttemptOutcome::Failed { retry_after }),
            (500, AttemptOutcome::Failed { retry_after }),
            (503, AttemptOutcome::Failed { retry_after }),
        ] {
            assert_eq!(outcome(status), Some(expected), "{status}");
        }
        assert_eq!(PushResult::Unavailable { reason: String::new() }.outcome(), None);
    }
}

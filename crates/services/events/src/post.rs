//! An event on its way to a service, and what came of it.

use std::sync::Arc;
use std::time::Duration;

use synod_delivery::AttemptOutcome;
use synod_spec::Subscription;
use synod_store::BoxFuture;

use crate::event::Event;

/// Brings events to services.
pub type Post = Arc<dyn Fn(Parcel) -> BoxFuture<'static, Reply> + Send + Sync>;

/// An event on its way to a service.
#[derive(Clone, Debug)]
pub struct Parcel {
    pub app: Arc<str>,
    /// Who wants it.
    pub subscription: Arc<Subscription>,
    /// Counts the attempts since the daemon began, from 1.
    pub attempt: u32,
    pub event: Arc<Event>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Reply {
    /// No instance is there to take it. That is no failure of the event.
    Absent {
        /// Who says so, and why.
        reason: String,
    },
    /// An answer by HTTP.
    Answered {
        status: u16,
        /// How long the service wants to be left alone.
        retry_after: Option<Duration>,
        /// The beginning of what it said.
        text: String,
    },
    /// The event is kept no longer, so nobody was asked.
    Gone,
    /// The answer did not come.
    Broken { reason: String },
    /// No answer came in time.
    Late {
        /// How long it was waited for.
        reason: String,
    },
}

impl Reply {
    /// What it means for the event; `None` when nobody was asked.
    pub(crate) fn answer(&self) -> Option<AttemptOutcome> {
        match self {
            Self::Absent { .. } => None,
            // There is nothing left to deliver.
            Self::Gone | Self::Answered { status: 200..=299, .. } => Some(AttemptOutcome::Accepted),
            // The service understood the event, or never will.
            Self::Answered { status: 400 | 410 | 413 | 414 | 415 | 422 | 431, .. } => {
                Some(AttemptOutcome::Rejected)
            }
            Self::Answered { retry_after, .. } => {
                Some(AttemptOutcome::Failed { retry_after: *retry_after })
            }
            Self::Broken { .. } => Some(AttemptOutcome::Failed { retry_after: None }),
            Self::Late { .. } => Some(AttemptOutcome::TimedOut),
        }
    }

    /// The same for people.
    pub(crate) fn reason(&self) -> String {
        match self {
            Self::Absent { reason } | Self::Broken { reason } | Self::Late { reason } => {
                reason.clone()
            }
            Self::Gone => "is kept no longer".to_owned(),
            Self::Answered { status, text, .. } if text.is_empty() => format!("answered {status}"),
            Self::Answered { status, text, .. } => format!("answered {status}: {text}"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_status_says_what_becomes_of_an_event() {
        let retry_after = Some(Duration::from_secs(9));
        let answer = |status| Reply::Answered { status, retry_after, text: String::new() }.answer();
        for (status, expect) in [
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
            assert_eq!(answer(status), Some(expect), "{status}");
        }
        assert_eq!(Reply::Absent { reason: String::new() }.answer(), None);
    }
}

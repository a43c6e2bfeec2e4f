//! An event on its way to a service, and what came of it.

use std::sync::Arc;
use std::time::Duration;

use synod_delivery::Answer;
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
    pub(crate) fn answer(&self) -> Option<Answer> {
        match self {
            Self::Absent { .. } => None,
            // There is nothing left to deliver.
            Self::Gone | Self::Answered { status: 200..=299, .. } => Some(Answer::Taken),
            // The service understood the event, or never will.
            Self::Answered { status: 400 | 410 | 413 | 414 | 415 | 422 | 431, .. } => {
                Some(Answer::Refused)
            }
            Self::Answered { retry_after, .. } => {
                Some(Answer::Failed { retry_after: *retry_after })
            }
            Self::Broken { .. } => Some(Answer::Failed { retry_after: None }),
            Self::Late { .. } => Some(Answer::Late),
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
            (200, Answer::Taken),
            (204, Answer::Taken),
            (302, Answer::Failed { retry_after }),
            (400, Answer::Refused),
            (404, Answer::Failed { retry_after }),
            (410, Answer::Refused),
            (413, Answer::Refused),
            (415, Answer::Refused),
            (422, Answer::Refused),
            (431, Answer::Refused),
            (429, Answer::Failed { retry_after }),
            (500, Answer::Failed { retry_after }),
            (503, Answer::Failed { retry_after }),
        ] {
            assert_eq!(answer(status), Some(expect), "{status}");
        }
        assert_eq!(Reply::Absent { reason: String::new() }.answer(), None);
    }
}

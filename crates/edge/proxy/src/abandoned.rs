//! A request whose client left before the answer began.

use std::fmt;
use std::time::Duration;

use tokio::time::Instant;

use crate::UNANSWERED;
use crate::asked::Asked;
use crate::spans::SLOW;

/// What nginx logs for a client that has left.
const LEFT_EARLY: u16 = 499;

/// What is known of such a request when it is given up.
pub(crate) struct Abandoned<'a> {
    pub(crate) asked: &'a Asked,
    pub(crate) service: &'a str,
    /// The instance that was asked last.
    pub(crate) instance: Option<&'a str>,
    pub(crate) begun: Instant,
    /// Earlier than now by HTTP/1.1, where a client that has left looks like one that only listens.
    pub(crate) left: Instant,
}

impl Abandoned<'_> {
    /// The word for programs.
    pub(crate) const CODE: &'static str = "client_left";

    /// It counts against the service only if that has had the whole request for long, and owed an answer.
    pub(crate) fn status(&self) -> u16 {
        let Asked { progress, held, may_be_silent, .. } = self.asked;
        let silence = progress.moved().unwrap_or(self.begun).elapsed();
        let is_owed = held.is_some() || progress.is_ended() && !may_be_silent;
        if is_owed && silence >= SLOW { UNANSWERED } else { LEFT_EARLY }
    }

    fn waited(&self) -> Duration {
        self.left.saturating_duration_since(self.begun)
    }
}

impl fmt::Display for Abandoned<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "the client left after {:.1} s", self.waited().as_secs_f64())?;
        match (&self.asked.held, self.instance) {
            (Some(cause), _) => write!(f, " while its request was held: {cause}"),
            (None, Some(instance)) => {
                write!(f, ", and {instance} of {} had not answered", self.service)
            }
            (None, None) => Ok(()),
        }
    }
}

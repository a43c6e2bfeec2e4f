//! Whether the source still answers. A cluster that is gone changes nothing, and so would seem to be in
//! step for ever.

use std::time::{Duration, SystemTime};

use synod_operation::{Failure, FailureKind};
use synod_store::Error;
use tokio::time::{sleep, timeout};

use crate::Migration;
use crate::side::Stop;

/// From one question to the next, and after how long without an answer the source counts as silent.
const ASK: Duration = Duration::from_secs(1);
const ANSWER_MAX: Duration = Duration::from_secs(3);

/// A cluster that is silent for longer does not just elect a leader.
const ELECTION_MAX: Duration = Duration::from_secs(5);

impl Migration<'_> {
    /// Asks the source for a sign of life now and then. Ends a cut-over that waits for one in vain.
    pub(crate) async fn feel_pulse(&self) -> Stop {
        let ask = || (SystemTime::now(), Box::pin(self.source.store.newest_revision()));
        let (mut asked, mut question) = ask();
        loop {
            // A late answer counts, so the question stays: a new one would begin a slow login anew.
            let answer = timeout(ANSWER_MAX, &mut question).await;
            // Also a refusal is an answer.
            let answers =
                matches!(answer, Ok(Ok(_) | Err(Error::Denied { .. } | Error::Rejected(_))));
            let is_news = self.silent_since.send_if_modified(|since| {
                let before = since.is_some();
                *since = if answers { None } else { since.or(Some(asked)) };
                since.is_some() != before
            });
            if is_news {
                self.progress.show_now();
            } else if !answers {
                self.progress.show();
            }
            if self.cut_over.is_wanted.get()
                && let Some(lost) = self.lost()
            {
                return Stop::Failed(lost.into());
            }
            if answer.is_ok() {
                sleep(ASK).await;
                (asked, question) = ask();
            }
        }
    }

    /// What there is to say when the source is gone.
    pub(crate) fn lost(&self) -> Option<Failure> {
        let since = (*self.silent_since.borrow())?;
        if since.elapsed().unwrap_or_default() < ELECTION_MAX {
            return None;
        }
        let message = format!(
            "the source, {}, has been unreachable since {}: {}. Once it answers, the same command with \
             --replace goes on",
            self.source,
            humantime::format_rfc3339_seconds(since),
            self.here()
        );
        Some(Failure::new(FailureKind::Unreachable, message))
    }
}

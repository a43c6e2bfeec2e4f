//! Requests and connections that wait for an endpoint instead of failing.
//!
//! While the only instance of a service is replaced, nobody serves it for a moment. Whoever asks then
//! is held until there is a configuration with the next instance. A program may also be called ready
//! before it listens, or end before the configuration says so: it refuses connections, and asking
//! again soon helps, too. Nothing of what is held was sent to anybody.
//!
//! The wait is bounded by time, which whoever knows the endpoints tells as a [`Hope`], and by number. When it
//! is over they go one after the other. Many servers let a few connections wait and no more; the system then
//! takes further ones all the same, and what is sent on them is lost for many seconds.

use std::time::Duration;

use http::{HeaderMap, HeaderName};
use parking_lot::Mutex;
use synod_base::Backoff;
use synod_routing::ErrorCause;
use synod_task::Tasks;
use tokio::sync::{Semaphore, SemaphorePermit, watch};
use tokio::time::{Instant, sleep_until, timeout_at};

use crate::Options;

/// How long to wait before an endpoint is asked again that refused: at first, and at most.
const BACKOFF: Backoff = Backoff::from_millis(20, 500);

/// From one to the next of those that have waited. All of them take two seconds.
const PACE: Duration = Duration::from_millis(2);

/// By this header a client shortens the wait of its request. It ends here.
const HOLD_MS: HeaderName = HeaderName::from_static("synod-hold-ms");

/// Takes from a request how long it may be held, if it says so.
pub(crate) fn take_patience(headers: &mut HeaderMap) -> Option<Duration> {
    let millis = headers.remove(HOLD_MS)?.to_str().ok()?.parse().ok()?;
    Some(Duration::from_millis(millis))
}

/// What all that wait have in common.
pub(crate) struct Hold {
    /// The number of the newest configuration.
    newest: watch::Sender<u64>,
    places: Semaphore,
    /// When the next one may go.
    next_turn: Mutex<Instant>,
    max: Duration,
}

#[derive(Debug)]
pub(crate) struct Failed {
    pub(crate) cause: ErrorCause,
    pub(crate) hope: Hope,
}

impl From<ErrorCause> for Failed {
    /// For good.
    fn from(cause: ErrorCause) -> Self {
        Self { cause, hope: Hope::None }
    }
}

/// Whether and how long another try may do better.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Hope {
    /// There must be none: an endpoint may have got the request, or it does not depend on endpoints.
    None,
    Until(Instant),
    /// From the first try that failed.
    Within(Duration),
}

impl Hold {
    pub(crate) fn new(options: &Options) -> Self {
        Self {
            newest: watch::Sender::new(0),
            places: Semaphore::new(options.held_max),
            next_turn: Mutex::new(Instant::now()),
            max: options.hold_max,
        }
    }

    /// There is a configuration of this number.
    pub(crate) fn swapped(&self, number: u64) {
        self.newest.send_replace(number);
    }

    /// A request or connection that may have to wait, unless `tasks` are cancelled.
    pub(crate) fn wait<'a>(&'a self, tasks: &'a Tasks) -> Wait<'a> {
        Wait { hold: self, tasks, begun: None, place: None, pause: BACKOFF.min, max: self.max }
    }
}

/// The wait of one request or connection, over as many tries as it takes.
pub(crate) struct Wait<'a> {
    hold: &'a Hold,
    tasks: &'a Tasks,
    begun: Option<Instant>,
    place: Option<SemaphorePermit<'a>>,
    pause: Duration,
    max: Duration,
}

impl Wait<'_> {
    /// Waits no longer than that.
    pub(crate) fn shorten(&mut self, max: Duration) {
        self.max = self.max.min(max);
    }

    /// Lets those go first that have waited longer. There is an endpoint to try.
    pub(crate) async fn turn(&self) {
        if self.place.is_none() {
            return;
        }
        let at = {
            let mut next = self.hold.next_turn.lock();
            let at = Instant::now().max(*next);
            *next = at + PACE;
            at
        };
        sleep_until(at).await;
    }

    /// An endpoint has it now, however long that takes to answer: others may wait in its place.
    pub(crate) fn leave(&mut self) {
        self.place = None;
    }

    /// Waits for a configuration newer than number `tried`, or for a moment; then another try is due.
    /// False when there is none: hope is over, too many wait already, or the listener closes.
    pub(crate) async fn is_worth_it(&mut self, tried: u64, hope: Hope) -> bool {
        let mut newest = self.hold.newest.subscribe();
        let now = Instant::now();
        let begun = *self.begun.get_or_insert(now);
        let until = match hope {
            Hope::None => return false,
            Hope::Until(until) => until,
            Hope::Within(time) => begun + time,
        };
        if *newest.borrow() > tried {
            return true;
        }
        let until = until.min(begun + self.max);
        if now >= until || self.tasks.is_cancelled() {
            return false;
        }
        if self.place.is_none() {
            self.place = self.hold.places.try_acquire().ok();
            if self.place.is_none() {
                return false;
            }
        }
        let pause = until.min(now + self.pause);
        self.pause = BACKOFF.after(self.pause);
        tokio::select! {
            biased;
            () = self.tasks.cancelled() => false,
            _ = timeout_at(pause, newest.wait_for(|newest| *newest > tried)) => true,
        }
    }
}

#[cfg(test)]
mod tests {
    use futures_util::future::join_all;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn those_that_have_waited_go_one_after_the_other_and_the_rest_at_once() {
        let (hold, tasks) = (Hold::new(&Options::default()), Tasks::new());
        let mut waits: Vec<_> = (0..100).map(|_| hold.wait(&tasks)).collect();
        let hope = Hope::Within(Duration::from_secs(1));
        join_all(waits.iter_mut().map(|wait| wait.is_worth_it(0, hope))).await;
        let begun = Instant::now();
        hold.wait(&tasks).turn().await;
        assert_eq!(begun.elapsed(), Duration::ZERO);
        join_all(waits.iter().map(Wait::turn)).await;
        assert!(begun.elapsed() >= PACE * 99);
    }
}

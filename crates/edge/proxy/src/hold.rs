//! Requests and connections that wait for an endpoint instead of failing.
//!
//! While the only instance of a service is replaced, nobody serves it for a moment. Whoever asks then
//! is held until there is a configuration with the next instance. A program may also be called ready
//! before it listens, or end before the configuration says so: it refuses connections, and asking
//! again soon helps, too. Nothing of what is held was sent to anybody.
//!
//! The wait is bounded by time, which whoever knows the endpoints tells as a [`RetryWindow`], and by number. When it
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

use crate::ProxyOptions;

/// How long to wait before an endpoint is asked again that refused: at first, and at most.
const BACKOFF: Backoff = Backoff::from_millis(20, 500);

/// From one to the next of those that have waited. All of them take two seconds.
const RELEASE_INTERVAL: Duration = Duration::from_millis(2);

/// By this header a client shortens the wait of its request. It ends here.
const HOLD_MS: HeaderName = HeaderName::from_static("synod-hold-ms");

/// Takes from a request how long it may be held, if it says so.
pub(crate) fn take_hold_timeout(headers: &mut HeaderMap) -> Option<Duration> {
    let millis = headers.remove(HOLD_MS)?.to_str().ok()?.parse().ok()?;
    Some(Duration::from_millis(millis))
}

/// What all that wait have in common.
pub(crate) struct HoldQueue {
    /// The number of the newest configuration.
    generation: watch::Sender<u64>,
    permits: Semaphore,
    /// When the next one may go.
    next_release: Mutex<Instant>,
    timeout: Duration,
}

#[derive(Debug)]
pub(crate) struct AttemptError {
    pub(crate) cause: ErrorCause,
    pub(crate) retry: RetryWindow,
}

impl From<ErrorCause> for AttemptError {
    /// For good.
    fn from(cause: ErrorCause) -> Self {
        Self { cause, retry: RetryWindow::None }
    }
}

/// Whether and how long another try may do better.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum RetryWindow {
    /// There must be none: an endpoint may have got the request, or it does not depend on endpoints.
    None,
    Until(Instant),
    /// From the first try that failed.
    Within(Duration),
}

impl HoldQueue {
    pub(crate) fn new(options: &ProxyOptions) -> Self {
        Self {
            generation: watch::Sender::new(0),
            permits: Semaphore::new(options.held_max),
            next_release: Mutex::new(Instant::now()),
            timeout: options.hold_timeout,
        }
    }

    /// There is a configuration of this number.
    pub(crate) fn notify_config_change(&self, generation: u64) {
        self.generation.send_replace(generation);
    }

    /// A request or connection that may have to wait, unless `tasks` are cancelled.
    pub(crate) fn waiter<'a>(&'a self, tasks: &'a Tasks) -> HoldWaiter<'a> {
        HoldWaiter {
            queue: self,
            tasks,
            started_at: None,
            permit: None,
            backoff: BACKOFF.min,
            timeout: self.timeout,
        }
    }
}

/// The wait of one request or connection, over as many tries as it takes.
pub(crate) struct HoldWaiter<'a> {
    queue: &'a HoldQueue,
    tasks: &'a Tasks,
    started_at: Option<Instant>,
    permit: Option<SemaphorePermit<'a>>,
    backoff: Duration,
    timeout: Duration,
}

impl HoldWaiter<'_> {
    /// Waits no longer than that.
    pub(crate) fn limit_timeout(&mut self, max: Duration) {
        self.timeout = self.timeout.min(max);
    }

    /// Lets those go first that have waited longer. There is an endpoint to try.
    pub(crate) async fn wait_for_turn(&self) {
        if self.permit.is_none() {
            return;
        }
        let release_at = {
            let mut next = self.queue.next_release.lock();
            let release_at = Instant::now().max(*next);
            *next = release_at + RELEASE_INTERVAL;
            release_at
        };
        sleep_until(release_at).await;
    }

    /// An endpoint has it now, however long that takes to answer: others may wait in its place.
    pub(crate) fn release_permit(&mut self) {
        self.permit = None;
    }

    /// Waits for a configuration newer than number `tried`, or for a moment; then another try is due.
    /// False when there is none: hope is over, too many wait already, or the listener closes.
    pub(crate) async fn wait_for_retry(
        &mut self,
        tried_generation: u64,
        retry: RetryWindow,
    ) -> bool {
        let mut generation = self.queue.generation.subscribe();
        let now = Instant::now();
        let started_at = *self.started_at.get_or_insert(now);
        let until = match retry {
            RetryWindow::None => return false,
            RetryWindow::Until(until) => until,
            RetryWindow::Within(window) => started_at + window,
        };
        if *generation.borrow() > tried_generation {
            return true;
        }
        let until = until.min(started_at + self.timeout);
        if now >= until || self.tasks.is_cancelled() {
            return false;
        }
        if self.permit.is_none() {
            self.permit = self.queue.permits.try_acquire().ok();
            if self.permit.is_none() {
                return false;
            }
        }
        let retry_at = until.min(now + self.backoff);
        self.backoff = BACKOFF.after(self.backoff);
        tokio::select! {
            biased;
            () = self.tasks.cancelled() => false,
            _ = timeout_at(retry_at, generation.wait_for(|generation| *generation > tried_generation)) => true,
        }
    }
}

#[cfg(test)]
mod tests {
    use futures_util::future::join_all;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn paces_only_held_requests() {
        let (hold, tasks) = (HoldQueue::new(&ProxyOptions::default()), Tasks::new());
        let mut waiters: Vec<_> = (0..100).map(|_| hold.waiter(&tasks)).collect();
        let retry = RetryWindow::Within(Duration::from_secs(1));
        join_all(waiters.iter_mut().map(|waiter| waiter.wait_for_retry(0, retry))).await;
        let started_at = Instant::now();
        hold.waiter(&tasks).wait_for_turn().await;
        assert_eq!(started_at.elapsed(), Duration::ZERO);
        join_all(waiters.iter().map(HoldWaiter::wait_for_turn)).await;
        assert!(started_at.elapsed() >= RELEASE_INTERVAL * 99);
    }
}

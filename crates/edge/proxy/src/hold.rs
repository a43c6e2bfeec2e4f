//! Holds requests and connections until an endpoint is available, instead of failing them.
//!
//! While a service's only instance is replaced, requests wait for a configuration with the next
//! instance. Retrying also helps when an instance refuses connections because it is marked ready
//! before it listens, or exits before the configuration changes. No part of a held request has been
//! sent upstream.
//!
//! A [`RetryWindow`] limits the wait, and the number of waiters is limited too. Waiters are
//! released at a fixed pace. Many servers have a small listen backlog, beyond which connections
//! appear to succeed but stall for many seconds.

use std::time::Duration;

use http::{HeaderMap, HeaderName};
use parking_lot::Mutex;
use synod_base::Backoff;
use synod_routing::ErrorCause;
use synod_task::Tasks;
use tokio::sync::{Semaphore, SemaphorePermit, watch};
use tokio::time::{Instant, sleep_until, timeout_at};

use crate::ProxyOptions;

/// The delay before retrying an endpoint that refused a connection.
const BACKOFF: Backoff = Backoff::from_millis(20, 500);

/// The interval between releasing waiters. A full queue takes two seconds.
const RELEASE_INTERVAL: Duration = Duration::from_millis(2);

/// The header with which a client lowers its request's hold timeout. It is not forwarded.
const HOLD_MS: HeaderName = HeaderName::from_static("synod-hold-ms");

/// Removes the `synod-hold-ms` header and returns its value.
pub(crate) fn take_hold_timeout(headers: &mut HeaderMap) -> Option<Duration> {
    let millis = headers.remove(HOLD_MS)?.to_str().ok()?.parse().ok()?;
    Some(Duration::from_millis(millis))
}

/// State shared by all held requests and connections.
pub(crate) struct HoldQueue {
    /// The generation of the newest configuration.
    generation: watch::Sender<u64>,
    permits: Semaphore,
    /// The earliest time to release the next waiter.
    next_release: Mutex<Instant>,
    timeout: Duration,
    /// The number of slots that public clients cannot take.
    internal_slots: usize,
}

/// A failed attempt to reach an endpoint.
#[derive(Debug)]
pub(crate) struct AttemptError {
    pub(crate) cause: ErrorCause,
    pub(crate) retry: RetryWindow,
}

impl From<ErrorCause> for AttemptError {
    /// Creates an error that must not be retried.
    fn from(cause: ErrorCause) -> Self {
        Self { cause, retry: RetryWindow::None }
    }
}

/// The period in which a retry may succeed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum RetryWindow {
    /// Do not retry: an endpoint may have received the request, or another endpoint would not help.
    None,
    Until(Instant),
    /// Measured from the first failed attempt.
    Within(Duration),
}

impl HoldQueue {
    pub(crate) fn new(options: &ProxyOptions) -> Self {
        Self {
            generation: watch::Sender::new(0),
            permits: Semaphore::new(options.held_max),
            next_release: Mutex::new(Instant::now()),
            timeout: options.hold_timeout,
            internal_slots: options.held_max / 4,
        }
    }

    /// Wakes the waiters after a configuration change.
    pub(crate) fn notify_config_change(&self, generation: u64) {
        self.generation.send_replace(generation);
    }

    /// Creates the waiter for one request or connection. Cancelling `tasks` ends its wait.
    pub(crate) fn waiter<'a>(&'a self, tasks: &'a Tasks) -> HoldWaiter<'a> {
        HoldWaiter {
            queue: self,
            tasks,
            started_at: None,
            permit: None,
            backoff: BACKOFF.min,
            timeout: self.timeout,
            is_public: false,
        }
    }
}

/// The hold state of one request or connection, across all attempts.
pub(crate) struct HoldWaiter<'a> {
    queue: &'a HoldQueue,
    tasks: &'a Tasks,
    started_at: Option<Instant>,
    permit: Option<SemaphorePermit<'a>>,
    backoff: Duration,
    timeout: Duration,
    pub(crate) is_public: bool,
}

impl HoldWaiter<'_> {
    /// Lowers the hold timeout to at most `max`.
    pub(crate) fn limit_timeout(&mut self, max: Duration) {
        self.timeout = self.timeout.min(max);
    }

    /// Waits for this waiter's turn to try an endpoint. Returns immediately if it was never held.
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

    /// Frees the queue slot once the request has a connection, since the response may take long.
    pub(crate) fn release_permit(&mut self) {
        self.permit = None;
    }

    /// Waits for a configuration newer than `tried_generation`, or for the backoff delay. Returns
    /// `false` if the caller must give up: the retry window has passed, the queue is full, or the
    /// listener is closing.
    pub(crate) async fn wait_for_retry(
        &mut self,
        tried_generation: u64,
        retry: RetryWindow,
    ) -> bool {
        let mut generation = self.queue.generation.subscribe();
        let now = Instant::now();
        let started_at = *self.started_at.get_or_insert(now);
        let deadline = match retry {
            RetryWindow::None => return false,
            RetryWindow::Until(deadline) => deadline,
            RetryWindow::Within(window) => started_at + window,
        };
        if *generation.borrow() > tried_generation {
            return true;
        }
        let deadline = deadline.min(started_at + self.timeout);
        if now >= deadline || self.tasks.is_cancelled() {
            return false;
        }
        if self.permit.is_none() {
            if self.is_public && self.queue.permits.available_permits() <= self.queue.internal_slots
            {
                return false;
            }
            self.permit = self.queue.permits.try_acquire().ok();
            if self.permit.is_none() {
                return false;
            }
        }
        let retry_at = deadline.min(now + self.backoff);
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

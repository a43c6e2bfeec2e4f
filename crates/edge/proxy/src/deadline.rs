//! Enforces a route's [`RouteTimeout`] on one request.

use std::future::Future;
use std::pin::Pin;
use std::task::{Context, Poll};

use synod_routing::RouteTimeout;
use tokio::time::{Instant, Sleep, sleep_until};

use crate::request_body::UploadProgress;

/// The deadline of one request and its response.
///
/// Idle time counts while the proxy waits for the endpoint, not while the client reads slowly. The
/// timer is created on the first wait, which most responses never need, and is reset only when it
/// fires.
pub(crate) struct RequestDeadline {
    timeout: RouteTimeout,
    started_at: Instant,
    upload: UploadProgress,
    idle_since: Option<Instant>,
    timer: Option<Pin<Box<Sleep>>>,
}

impl RequestDeadline {
    /// Returns `None` if the timeout does not apply to this request.
    pub(crate) fn new(
        timeout: RouteTimeout,
        started_at: Instant,
        upload: &UploadProgress,
    ) -> Option<Self> {
        if matches!(timeout, RouteTimeout::Upload(_)) && upload.is_empty() {
            return None;
        }
        Some(Self { timeout, started_at, upload: upload.clone(), idle_since: None, timer: None })
    }

    pub(crate) fn timeout(&self) -> RouteTimeout {
        self.timeout
    }

    /// Returns the deadline for the response head. Upload progress may extend it.
    pub(crate) fn for_head(&self) -> Instant {
        self.expires_at(self.started_at)
    }

    /// Returns whether a total timeout has expired, which no progress can extend.
    pub(crate) fn is_total_expired(&self) -> bool {
        matches!(self.timeout, RouteTimeout::Total(max) if self.started_at.elapsed() >= max)
    }

    /// Records that part of the response has arrived.
    pub(crate) fn record_progress(&mut self) {
        self.idle_since = None;
    }

    /// Polls for the deadline. Call this while the response body is pending.
    pub(crate) fn poll_expired(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        let since = *self.idle_since.get_or_insert_with(Instant::now);
        let deadline = self.expires_at(since);
        let timer = self.timer.get_or_insert_with(|| Box::pin(sleep_until(deadline)));
        while timer.as_mut().poll(cx).is_ready() {
            if timer.deadline() >= deadline {
                return Poll::Ready(());
            }
            timer.as_mut().reset(deadline);
        }
        Poll::Pending
    }

    /// Returns the deadline for a response that has been idle from `since`.
    fn expires_at(&self, since: Instant) -> Instant {
        match self.timeout {
            RouteTimeout::Total(max) => self.started_at + max,
            // The upload is complete, so this deadline moves forward with each call and never
            // expires.
            RouteTimeout::Upload(max) if self.upload.is_complete() => Instant::now() + max,
            RouteTimeout::Idle(max) | RouteTimeout::Upload(max) => {
                self.upload.last_sent_at().map_or(since, |last_sent| last_sent.max(since)) + max
            }
        }
    }
}

//! When a request is given up, by its route's [`RouteTimeout`].

use std::future::Future;
use std::pin::Pin;
use std::task::{Context, Poll};

use synod_routing::RouteTimeout;
use tokio::time::{Instant, Sleep, sleep_until};

use crate::request_body::UploadProgress;

/// The deadline of one request and its answer.
///
/// Silence counts while the answer is waited for, and not while the client takes its time to read. The timer
/// is made when there is something to wait for, which for most answers there never is, and is set anew
/// only when it rings.
pub(crate) struct RequestDeadline {
    timeout: RouteTimeout,
    started_at: Instant,
    upload: UploadProgress,
    idle_since: Option<Instant>,
    timer: Option<Pin<Box<Sleep>>>,
}

impl RequestDeadline {
    /// `None` when the timeout cannot apply to this request.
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

    /// When the head of the answer is too late, unless more of the request moves before.
    pub(crate) fn for_head(&self) -> Instant {
        self.expires_at(self.started_at)
    }

    /// Whether the answer is too late even if it moves.
    pub(crate) fn is_total_expired(&self) -> bool {
        matches!(self.timeout, RouteTimeout::Total(max) if self.started_at.elapsed() >= max)
    }

    /// Something of the answer has come.
    pub(crate) fn record_progress(&mut self) {
        self.idle_since = None;
    }

    /// Nothing of the answer is there: whether it has been so for too long.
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

    /// The deadline when nothing of the answer has come `since`.
    fn expires_at(&self, since: Instant) -> Instant {
        match self.timeout {
            RouteTimeout::Total(max) => self.started_at + max,
            // It recedes at each look.
            RouteTimeout::Upload(max) if self.upload.is_complete() => Instant::now() + max,
            RouteTimeout::Idle(max) | RouteTimeout::Upload(max) => {
                self.upload.last_sent_at().map_or(since, |last_sent| last_sent.max(since)) + max
            }
        }
    }
}

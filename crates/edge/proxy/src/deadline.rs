//! When a request is given up, by its route's [`RouteTimeout`].

use std::future::Future;
use std::pin::Pin;
use std::task::{Context, Poll};

use synod_routing::RouteTimeout;
use tokio::time::{Instant, Sleep, sleep_until};

use crate::request_body::Progress;

/// The deadline of one request and its answer.
///
/// Silence counts while the answer is waited for, and not while the client takes its time to read. The timer
/// is made when there is something to wait for, which for most answers there never is, and is set anew
/// only when it rings.
pub(crate) struct Deadline {
    timeout: RouteTimeout,
    begun: Instant,
    request: Progress,
    silent_since: Option<Instant>,
    timer: Option<Pin<Box<Sleep>>>,
}

impl Deadline {
    /// `None` when the timeout cannot apply to this request.
    pub(crate) fn new(timeout: RouteTimeout, begun: Instant, request: &Progress) -> Option<Self> {
        if matches!(timeout, RouteTimeout::Upload(_)) && request.is_empty() {
            return None;
        }
        Some(Self { timeout, begun, request: request.clone(), silent_since: None, timer: None })
    }

    pub(crate) fn timeout(&self) -> RouteTimeout {
        self.timeout
    }

    /// When the head of the answer is too late, unless more of the request moves before.
    pub(crate) fn for_head(&self) -> Instant {
        self.after_silence(self.begun)
    }

    /// Whether the answer is too late even if it moves.
    pub(crate) fn is_spent(&self) -> bool {
        matches!(self.timeout, RouteTimeout::Total(max) if self.begun.elapsed() >= max)
    }

    /// Something of the answer has come.
    pub(crate) fn note_progress(&mut self) {
        self.silent_since = None;
    }

    /// Nothing of the answer is there: whether it has been so for too long.
    pub(crate) fn poll_over(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        let since = *self.silent_since.get_or_insert_with(Instant::now);
        let over = self.after_silence(since);
        let timer = self.timer.get_or_insert_with(|| Box::pin(sleep_until(over)));
        while timer.as_mut().poll(cx).is_ready() {
            if timer.deadline() >= over {
                return Poll::Ready(());
            }
            timer.as_mut().reset(over);
        }
        Poll::Pending
    }

    /// The deadline when nothing of the answer has come `since`.
    fn after_silence(&self, since: Instant) -> Instant {
        match self.timeout {
            RouteTimeout::Total(max) => self.begun + max,
            // It recedes at each look.
            RouteTimeout::Upload(max) if self.request.is_ended() => Instant::now() + max,
            RouteTimeout::Idle(max) | RouteTimeout::Upload(max) => {
                self.request.moved().map_or(since, |moved| moved.max(since)) + max
            }
        }
    }
}

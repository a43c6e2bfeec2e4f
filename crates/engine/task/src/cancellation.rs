//! Waits for a cancellation without taking locks each time that the task is polled.

use std::future::poll_fn;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, Wake, Waker};

use tokio_util::sync::CancellationToken;

/// Like [`CancellationToken::cancelled`], but polls the token again only after it has woken the
/// task. Each poll takes two mutexes, which all connections of a listener share.
pub(crate) async fn cancelled(token: &CancellationToken) {
    let mut future = pin!(token.cancelled());
    let mut registered: Option<Arc<RecordingWaker>> = None;
    poll_fn(|cx| {
        if let Some(waker) = &registered
            && !waker.has_woken.load(Ordering::Acquire)
            && waker.task.will_wake(cx.waker())
        {
            return Poll::Pending;
        }
        let waker = RecordingWaker { has_woken: AtomicBool::new(false), task: cx.waker().clone() };
        let waker = Waker::from(registered.insert(Arc::new(waker)).clone());
        future.as_mut().poll(&mut Context::from_waker(&waker))
    })
    .await;
}

struct RecordingWaker {
    has_woken: AtomicBool,
    task: Waker,
}

impl Wake for RecordingWaker {
    fn wake(self: Arc<Self>) {
        self.has_woken.store(true, Ordering::Release);
        self.task.wake_by_ref();
    }
}

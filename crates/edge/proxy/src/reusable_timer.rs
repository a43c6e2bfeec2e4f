//! Reuses one timer for the deadlines of sequential requests.
//!
//! A timer per request would cost an insertion into and a removal from the runtime's timer queue,
//! although it rarely fires. This timer stays queued between requests with an earlier request's
//! deadline. If it fires early, it is reset to the current deadline.

use std::future::{Future, poll_fn};
use std::pin::Pin;
use std::task::Poll;

use parking_lot::Mutex;
use tokio::time::{Instant, Sleep, sleep_until};

/// A timer shared by sequential requests. Concurrent requests each get their own.
#[derive(Default)]
pub(crate) struct ReusableTimer {
    cached: Mutex<Option<Pin<Box<Sleep>>>>,
}

impl ReusableTimer {
    /// Awaits `future`, or returns `None` at the deadline. `deadline` is called on each poll, so it
    /// can be extended.
    pub(crate) async fn timeout_at<F: Future + ?Sized>(
        &self,
        deadline: impl Fn() -> Instant,
        mut future: Pin<&mut F>,
    ) -> Option<F::Output> {
        let mut timer = None;
        let output = poll_fn(|cx| {
            if let Poll::Ready(output) = future.as_mut().poll(cx) {
                return Poll::Ready(Some(output));
            }
            let deadline = deadline();
            let timer = timer.get_or_insert_with(|| {
                let cached = self.cached.lock().take();
                cached.unwrap_or_else(|| Box::pin(sleep_until(deadline)))
            });
            if timer.deadline() > deadline {
                timer.as_mut().reset(deadline);
            }
            while timer.as_mut().poll(cx).is_ready() {
                if timer.deadline() == deadline {
                    return Poll::Ready(None);
                }
                timer.as_mut().reset(deadline);
            }
            Poll::Pending
        })
        .await;
        if timer.is_some() {
            *self.cached.lock() = timer;
        }
        output
    }
}

#[cfg(test)]
mod tests {
    use std::future::{pending, ready};
    use std::pin::pin;
    use std::time::Duration;

    use tokio::time::sleep;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn each_request_has_its_own_deadline() {
        let timer = ReusableTimer::default();
        let start = Instant::now();
        let after = |millis| move || start + Duration::from_millis(millis);
        assert_eq!(timer.timeout_at(after(0), pin!(ready(1))).await, Some(1));
        // The timer stays set to 500 ms, which is wrong for each later request.
        let output = timer.timeout_at(after(500), pin!(sleep(Duration::from_millis(10)))).await;
        assert_eq!(output, Some(()));
        assert_eq!(timer.timeout_at(after(200), pin!(pending::<()>())).await, None);
        assert_eq!(start.elapsed().as_millis(), 200);
        let output = timer.timeout_at(after(900), pin!(sleep(Duration::from_millis(400)))).await;
        assert_eq!(output, Some(()));
        assert_eq!(timer.timeout_at(after(2000), pin!(pending::<()>())).await, None);
        assert_eq!(start.elapsed().as_millis(), 2000);
    }

    #[tokio::test(start_paused = true)]
    async fn concurrent_requests_use_separate_timers() {
        let timer = ReusableTimer::default();
        let start = Instant::now();
        let (first, second) = (pin!(pending::<()>()), pin!(pending::<()>()));
        let early = timer.timeout_at(|| start + Duration::from_millis(100), first);
        let late = timer.timeout_at(|| start + Duration::from_millis(300), second);
        let millis_until_timeout = async |request: Pin<&mut dyn Future<Output = Option<()>>>| {
            assert_eq!(request.await, None);
            start.elapsed().as_millis()
        };
        let (early, late) = (pin!(early), pin!(late));
        assert_eq!(
            tokio::join!(millis_until_timeout(early), millis_until_timeout(late)),
            (100, 300)
        );
    }
}

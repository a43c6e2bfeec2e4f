//! Who is at an endpoint, and whether others may still come.

use std::sync::atomic::{AtomicUsize, Ordering};

use tokio::sync::Notify;

/// Counts requests, and can be closed to more. One number holds both, so that no request slips in
/// beside the closing.
#[derive(Default)]
pub(crate) struct InFlightCounter {
    /// Twice the requests, and one once closed.
    state: AtomicUsize,
    finished: Notify,
}

const CLOSED: usize = 1;
const ONE_REQUEST: usize = 2;

impl InFlightCounter {
    /// Counts one more request unless closed. [`InFlightCounter::leave`] must follow when this is true.
    #[must_use]
    pub(crate) fn try_enter(&self) -> bool {
        let is_open = self.state.fetch_add(ONE_REQUEST, Ordering::AcqRel) & CLOSED == 0;
        if !is_open {
            self.leave();
        }
        is_open
    }

    pub(crate) fn leave(&self) {
        if self.state.fetch_sub(ONE_REQUEST, Ordering::AcqRel) & CLOSED != 0 {
            self.finished.notify_waiters();
        }
    }

    pub(crate) fn close(&self) {
        self.state.fetch_or(CLOSED, Ordering::AcqRel);
    }

    pub(crate) fn is_closed(&self) -> bool {
        self.state.load(Ordering::Acquire) & CLOSED != 0
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.state.load(Ordering::Acquire) < ONE_REQUEST
    }

    /// Completes once there is no request. Only after [`InFlightCounter::close`], or it may miss the moment.
    pub(crate) async fn wait_until_empty(&self) {
        loop {
            // Made before the look, so that it hears of whoever leaves after.
            let notified = self.finished.notified();
            if self.is_empty() {
                return;
            }
            notified.await;
        }
    }
}

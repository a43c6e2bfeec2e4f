//! Counts an endpoint's in-flight requests.

use std::sync::atomic::{AtomicUsize, Ordering};

use tokio::sync::Notify;

/// A request counter that can be closed to new requests. One atomic holds both count and flag, so
/// that no request can race with closing.
#[derive(Default)]
pub(crate) struct InFlightCounter {
    /// Twice the request count, plus one if closed.
    state: AtomicUsize,
    finished: Notify,
}

const CLOSED: usize = 1;
const ONE_REQUEST: usize = 2;

impl InFlightCounter {
    /// Counts a request, or returns `false` if closed. On success, the caller must later call
    /// [`InFlightCounter::leave`].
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

    /// Waits until no request is in flight. Call [`InFlightCounter::close`] first, or the wakeup
    /// may be missed.
    pub(crate) async fn wait_until_empty(&self) {
        loop {
            // Register before checking, so that no wakeup is lost.
            let notified = self.finished.notified();
            if self.is_empty() {
                return;
            }
            notified.await;
        }
    }
}

//! State shared between an HTTP/1.1 connection's reader and its request handler.
//!
//! The reader sees bytes before hyper parses them, and the handler sees the parsed requests.
//! Requests are sequential, so both sides identify one by its sequence number, starting at 0. The
//! reader may be several requests ahead, so each signal carries its request's number.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::task::Waker;

use parking_lot::Mutex;
use synod_routing::BadRequestError;
use tokio::time::Instant;

use crate::interim::InterimQueue;
use crate::trailer_writer::TrailerSlot;

/// The shared state of one HTTP/1.1 connection.
#[derive(Debug, Default)]
pub(crate) struct ReaderLink {
    /// Whether `signals` was ever written. Lets most connections skip the lock.
    has_signals: AtomicBool,
    started_requests: AtomicU64,
    finished_requests: AtomicU64,
    /// Whether a response of unknown length is being sent.
    is_streaming: AtomicBool,
    signals: Mutex<ReaderSignals>,
    pub(crate) interim: InterimQueue,
    pub(crate) trailers: TrailerSlot,
}

#[derive(Debug, Default)]
struct ReaderSignals {
    head_error: Option<(u64, BadRequestError)>,
    body_error: Option<(u64, BadRequestError)>,
    upgrade: Option<(u64, UpgradeStatus)>,
    reader_waker: Option<Waker>,
    half_closed_at: Option<Instant>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum UpgradeStatus {
    Accepted,
    /// The reader buffers the bytes that follow the request.
    Pending,
    Declined,
}

impl ReaderLink {
    /// Assigns the next sequence number to the request that the handler has just received.
    pub(crate) fn next_request(&self) -> u64 {
        self.started_requests.fetch_add(1, Ordering::Relaxed)
    }

    pub(crate) fn start_streaming(&self) {
        self.is_streaming.store(true, Ordering::Relaxed);
    }

    pub(crate) fn is_streaming(&self) -> bool {
        self.is_streaming.load(Ordering::Relaxed)
    }

    /// Records that a request and its response are complete.
    pub(crate) fn finish_request(&self) {
        self.is_streaming.store(false, Ordering::Relaxed);
        self.finished_requests.fetch_add(1, Ordering::SeqCst);
        if let Some(signals) = self.signals()
            && let Some(reader) = signals.lock().reader_waker.take()
        {
            reader.wake();
        }
    }

    /// Returns whether all `head_count` requests are complete.
    pub(crate) fn is_idle(&self, head_count: u64) -> bool {
        self.finished_requests.load(Ordering::SeqCst) >= head_count
    }

    /// Like [`ReaderLink::is_idle`], but also registers `reader` to be woken when a request
    /// completes.
    pub(crate) fn register_and_check_idle(&self, head_count: u64, reader: &Waker) -> bool {
        // Register before checking, so that no wakeup is lost.
        self.update_signals(|signals| signals.reader_waker = Some(reader.clone()));
        self.is_idle(head_count)
    }

    /// Records that the client has closed its write side.
    pub(crate) fn half_close(&self, now: Instant) {
        self.update_signals(|signals| signals.half_closed_at = Some(now));
    }

    /// Returns the time at which the client closed its write side, if it has.
    pub(crate) fn half_closed_at(&self) -> Option<Instant> {
        self.signals()?.lock().half_closed_at
    }

    /// Records that the reader replaced the invalid request `number` with a placeholder.
    pub(crate) fn reject_head(&self, number: u64, error: BadRequestError) {
        self.update_signals(|signals| signals.head_error = Some((number, error)));
    }

    /// Records that the reader aborted the invalid body of request `number`.
    pub(crate) fn reject_body(&self, number: u64, error: BadRequestError) {
        self.update_signals(|signals| signals.body_error = Some((number, error)));
    }

    pub(crate) fn head_error(&self, number: u64) -> Option<BadRequestError> {
        error_for_request(number, self.signals()?.lock().head_error)
    }

    pub(crate) fn body_error(&self, number: u64) -> Option<BadRequestError> {
        error_for_request(number, self.signals()?.lock().body_error)
    }

    /// Records that request `number` is an upgrade request, and that the reader buffers the bytes
    /// after it.
    pub(crate) fn request_upgrade(&self, number: u64) {
        self.update_signals(|signals| signals.upgrade = Some((number, UpgradeStatus::Pending)));
    }

    /// Returns whether request `number` is a valid upgrade request that awaits its response.
    pub(crate) fn is_upgrade_pending(&self, number: u64) -> bool {
        let upgrade = self.signals().and_then(|signals| signals.lock().upgrade);
        upgrade == Some((number, UpgradeStatus::Pending))
    }

    /// Sets the outcome of the upgrade and wakes the reader. Does nothing unless request `number`
    /// has a pending upgrade.
    pub(crate) fn resolve_upgrade(&self, number: u64, status: UpgradeStatus) {
        let Some(signals) = self.signals() else { return };
        let mut signals = signals.lock();
        if signals.upgrade == Some((number, UpgradeStatus::Pending)) {
            signals.upgrade = Some((number, status));
            if let Some(reader) = signals.reader_waker.take() {
                reader.wake();
            }
        }
    }

    /// Takes the outcome of the upgrade. While it is pending, registers `reader` and returns
    /// `None`.
    pub(crate) fn poll_upgrade(&self, reader: &Waker) -> Option<UpgradeStatus> {
        let mut signals = self.signals.lock();
        match signals.upgrade {
            Some((_, UpgradeStatus::Pending)) => {
                signals.reader_waker = Some(reader.clone());
                None
            }
            resolved => {
                signals.upgrade = None;
                Some(resolved.map_or(UpgradeStatus::Declined, |(_, status)| status))
            }
        }
    }

    fn update_signals(&self, change: impl FnOnce(&mut ReaderSignals)) {
        change(&mut self.signals.lock());
        self.has_signals.store(true, Ordering::SeqCst);
    }

    fn signals(&self) -> Option<&Mutex<ReaderSignals>> {
        self.has_signals.load(Ordering::SeqCst).then_some(&self.signals)
    }
}

/// Returns the error in `signal` if it belongs to request `number`.
fn error_for_request(
    number: u64,
    signal: Option<(u64, BadRequestError)>,
) -> Option<BadRequestError> {
    signal.and_then(|(request, error)| (request == number).then_some(error))
}

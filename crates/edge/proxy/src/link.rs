//! What a connection's reader and its request handler tell each other.
//!
//! The reader sees the bytes before the HTTP library, the handler sees the requests after it.
//! Requests of an HTTP/1.1 connection come one after the other, so a request is known on both
//! sides by its number, counted from 0. The reader may be several requests ahead, so every note
//! names the request that it is about.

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
    /// Whether `notes` is worth a look. Most connections never set it.
    has_signals: AtomicBool,
    started: AtomicU64,
    finished: AtomicU64,
    signals: Mutex<ReaderSignals>,
    pub(crate) interim: InterimQueue,
    pub(crate) trailers: TrailerSlot,
}

#[derive(Debug, Default)]
struct ReaderSignals {
    head_error: Option<(u64, BadRequestError)>,
    body_error: Option<(u64, BadRequestError)>,
    upgrade: Option<(u64, UpgradeStatus)>,
    reader: Option<Waker>,
    half_closed: Option<Instant>,
}

/// How an upgrade stands that was asked for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum UpgradeStatus {
    Accepted,
    /// The bytes after it are held.
    Pending,
    Declined,
}

impl ReaderLink {
    /// The number of the request that the handler is given now.
    pub(crate) fn next_request(&self) -> u64 {
        self.started.fetch_add(1, Ordering::Relaxed)
    }

    /// A request and its answer are over.
    pub(crate) fn finish_request(&self) {
        self.finished.fetch_add(1, Ordering::SeqCst);
        if let Some(signals) = self.signals()
            && let Some(reader) = signals.lock().reader.take()
        {
            reader.wake();
        }
    }

    /// Whether every one of `heads` requests is over.
    pub(crate) fn is_idle(&self, head_count: u64) -> bool {
        self.finished.load(Ordering::SeqCst) >= head_count
    }

    /// As [`ReaderLink::is_idle`]; `reader` is woken when another request is over.
    pub(crate) fn register_and_check_idle(&self, head_count: u64, reader: &Waker) -> bool {
        // Noted before the look, so that a request that ends meanwhile is either seen or wakes.
        self.update_signals(|signals| signals.reader = Some(reader.clone()));
        self.is_idle(head_count)
    }

    /// The client sends no more from now on.
    pub(crate) fn half_close(&self, now: Instant) {
        self.update_signals(|signals| signals.half_closed = Some(now));
    }

    /// Since when the client sends no more, if so.
    pub(crate) fn half_closed_at(&self) -> Option<Instant> {
        self.signals()?.lock().half_closed
    }

    /// The reader gave the library a stand-in for request `number`, which is refused.
    pub(crate) fn reject_head(&self, number: u64, error: BadRequestError) {
        self.update_signals(|signals| signals.head_error = Some((number, error)));
    }

    /// The reader cut off the body of request `number`.
    pub(crate) fn reject_body(&self, number: u64, error: BadRequestError) {
        self.update_signals(|signals| signals.body_error = Some((number, error)));
    }

    /// Why request `number` is refused, if it is.
    pub(crate) fn head_error(&self, number: u64) -> Option<BadRequestError> {
        error_for_request(number, self.signals()?.lock().head_error)
    }

    /// Why the body of request `number` was cut off, if it was.
    pub(crate) fn body_error(&self, number: u64) -> Option<BadRequestError> {
        error_for_request(number, self.signals()?.lock().body_error)
    }

    /// The reader holds back what follows request `number`.
    pub(crate) fn request_upgrade(&self, number: u64) {
        self.update_signals(|signals| signals.upgrade = Some((number, UpgradeStatus::Pending)));
    }

    /// Whether request `number` asks for an upgrade that may be granted.
    pub(crate) fn is_upgrade_pending(&self, number: u64) -> bool {
        let upgrade = self.signals().and_then(|signals| signals.lock().upgrade);
        upgrade == Some((number, UpgradeStatus::Pending))
    }

    /// The handler knows the answer to the upgrade, if request `number` asked for one and is not
    /// answered yet.
    pub(crate) fn resolve_upgrade(&self, number: u64, status: UpgradeStatus) {
        let Some(signals) = self.signals() else { return };
        let mut signals = signals.lock();
        if signals.upgrade == Some((number, UpgradeStatus::Pending)) {
            signals.upgrade = Some((number, status));
            if let Some(reader) = signals.reader.take() {
                reader.wake();
            }
        }
    }

    /// The answer to the upgrade that was asked for; `reader` is woken when it comes.
    pub(crate) fn poll_upgrade(&self, reader: &Waker) -> Option<UpgradeStatus> {
        let mut signals = self.signals.lock();
        match signals.upgrade {
            Some((_, UpgradeStatus::Pending)) => {
                signals.reader = Some(reader.clone());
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

/// What is noted, if it is about this request.
fn error_for_request(
    number: u64,
    signal: Option<(u64, BadRequestError)>,
) -> Option<BadRequestError> {
    signal.and_then(|(request, error)| (request == number).then_some(error))
}

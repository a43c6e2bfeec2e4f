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

use crate::interim::Interim;
use crate::trailing::Trailers;

/// The shared state of one HTTP/1.1 connection.
#[derive(Debug, Default)]
pub(crate) struct Link {
    /// Whether `notes` is worth a look. Most connections never set it.
    is_noted: AtomicBool,
    served: AtomicU64,
    finished: AtomicU64,
    notes: Mutex<Notes>,
    pub(crate) interim: Interim,
    pub(crate) trailers: Trailers,
}

#[derive(Debug, Default)]
struct Notes {
    head: Option<(u64, BadRequestError)>,
    body: Option<(u64, BadRequestError)>,
    upgrade: Option<(u64, Upgrade)>,
    reader: Option<Waker>,
    half_closed: Option<Instant>,
}

/// How an upgrade stands that was asked for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Upgrade {
    Accepted,
    /// The bytes after it are held.
    Asked,
    Declined,
}

impl Link {
    /// The number of the request that the handler is given now.
    pub(crate) fn next_request(&self) -> u64 {
        self.served.fetch_add(1, Ordering::Relaxed)
    }

    /// A request and its answer are over.
    pub(crate) fn finish_request(&self) {
        self.finished.fetch_add(1, Ordering::SeqCst);
        if let Some(notes) = self.noted()
            && let Some(reader) = notes.lock().reader.take()
        {
            reader.wake();
        }
    }

    /// Whether every one of `heads` requests is over.
    pub(crate) fn is_idle(&self, heads: u64) -> bool {
        self.finished.load(Ordering::SeqCst) >= heads
    }

    /// As [`Link::is_idle`]; `reader` is woken when another request is over.
    pub(crate) fn is_idle_or_wakes(&self, heads: u64, reader: &Waker) -> bool {
        // Noted before the look, so that a request that ends meanwhile is either seen or wakes.
        self.note(|notes| notes.reader = Some(reader.clone()));
        self.is_idle(heads)
    }

    /// The client sends no more from now on.
    pub(crate) fn half_close(&self, now: Instant) {
        self.note(|notes| notes.half_closed = Some(now));
    }

    /// Since when the client sends no more, if so.
    pub(crate) fn half_closed(&self) -> Option<Instant> {
        self.noted()?.lock().half_closed
    }

    /// The reader gave the library a stand-in for request `number`, which is refused.
    pub(crate) fn refuse_head(&self, number: u64, refusal: BadRequestError) {
        self.note(|notes| notes.head = Some((number, refusal)));
    }

    /// The reader cut off the body of request `number`.
    pub(crate) fn refuse_body(&self, number: u64, refusal: BadRequestError) {
        self.note(|notes| notes.body = Some((number, refusal)));
    }

    /// Why request `number` is refused, if it is.
    pub(crate) fn head_refusal(&self, number: u64) -> Option<BadRequestError> {
        about(number, self.noted()?.lock().head)
    }

    /// Why the body of request `number` was cut off, if it was.
    pub(crate) fn body_refusal(&self, number: u64) -> Option<BadRequestError> {
        about(number, self.noted()?.lock().body)
    }

    /// The reader holds back what follows request `number`.
    pub(crate) fn ask_upgrade(&self, number: u64) {
        self.note(|notes| notes.upgrade = Some((number, Upgrade::Asked)));
    }

    /// Whether request `number` asks for an upgrade that may be granted.
    pub(crate) fn is_upgrade_asked(&self, number: u64) -> bool {
        let upgrade = self.noted().and_then(|notes| notes.lock().upgrade);
        upgrade == Some((number, Upgrade::Asked))
    }

    /// The handler knows the answer to the upgrade, if request `number` asked for one and is not
    /// answered yet.
    pub(crate) fn answer_upgrade(&self, number: u64, answer: Upgrade) {
        let Some(notes) = self.noted() else { return };
        let mut notes = notes.lock();
        if notes.upgrade == Some((number, Upgrade::Asked)) {
            notes.upgrade = Some((number, answer));
            if let Some(reader) = notes.reader.take() {
                reader.wake();
            }
        }
    }

    /// The answer to the upgrade that was asked for; `reader` is woken when it comes.
    pub(crate) fn upgrade_answer(&self, reader: &Waker) -> Option<Upgrade> {
        let mut notes = self.notes.lock();
        match notes.upgrade {
            Some((_, Upgrade::Asked)) => {
                notes.reader = Some(reader.clone());
                None
            }
            answered => {
                notes.upgrade = None;
                Some(answered.map_or(Upgrade::Declined, |(_, answer)| answer))
            }
        }
    }

    fn note(&self, change: impl FnOnce(&mut Notes)) {
        change(&mut self.notes.lock());
        self.is_noted.store(true, Ordering::SeqCst);
    }

    fn noted(&self) -> Option<&Mutex<Notes>> {
        self.is_noted.load(Ordering::SeqCst).then_some(&self.notes)
    }
}

/// What is noted, if it is about this request.
fn about(number: u64, noted: Option<(u64, BadRequestError)>) -> Option<BadRequestError> {
    noted.and_then(|(of, refusal)| (of == number).then_some(refusal))
}

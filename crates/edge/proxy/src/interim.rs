//! Interim answers, such as 103 Early Hints, on their way to an HTTP/1.1 client (RFC 9110 §15.2).
//!
//! The HTTP library sends none but its own 100. So they wait here, and the client's connection writes them
//! when the library has nothing left to write. The handler keeps the final answer back until then.

use std::future::poll_fn;
use std::task::{Poll, Waker};

use http::{HeaderMap, StatusCode, header};
use parking_lot::Mutex;

use crate::sanitize::strip_hop_by_hop;
use crate::trailer_writer::write_fields;

/// The most bytes that wait for a client. Further interim answers are dropped.
const QUEUED_BYTES_MAX: usize = 64 * 1024;

/// The interim answers of one connection.
#[derive(Debug, Default)]
pub(crate) struct InterimQueue(Mutex<InterimQueueState>);

#[derive(Debug, Default)]
struct InterimQueueState {
    queued: Vec<u8>,
    /// How many requests have their final answer.
    finished: u64,
    /// The connection's task, in which both its writer and its handler run.
    waker: Option<Waker>,
}

impl InterimQueue {
    /// Queues an interim answer to request `number`, unless that has its final answer.
    pub(crate) fn push(&self, number: u64, status: StatusCode, headers: &HeaderMap) {
        let mut headers = headers.clone();
        strip_hop_by_hop(&mut headers);
        headers.remove(header::CONTENT_LENGTH);
        let reason = status.canonical_reason().unwrap_or_default();
        let mut head = format!("HTTP/1.1 {} {reason}\r\n", status.as_str()).into_bytes();
        write_fields(&headers, &mut head);
        let mut state = self.0.lock();
        if number >= state.finished && state.queued.len() + head.len() <= QUEUED_BYTES_MAX {
            state.queued.append(&mut head);
            state.wake();
        }
    }

    /// The bytes to write before any others. `task` is woken when there are more.
    pub(crate) fn take(&self, waker: &Waker) -> Vec<u8> {
        let mut state = self.0.lock();
        state.register(waker);
        if !state.queued.is_empty() {
            // The handler may wait for this.
            state.wake();
        }
        std::mem::take(&mut state.queued)
    }

    /// Accepts no more for request `number`, and waits until the connection has taken the rest.
    pub(crate) async fn finish(&self, number: u64) {
        poll_fn(|cx| {
            let mut state = self.0.lock();
            state.finished = number + 1;
            state.register(cx.waker());
            if state.queued.is_empty() { Poll::Ready(()) } else { Poll::Pending }
        })
        .await;
    }
}

impl InterimQueueState {
    fn register(&mut self, waker: &Waker) {
        self.waker.get_or_insert_with(|| waker.clone()).clone_from(waker);
    }

    fn wake(&self) {
        if let Some(waker) = &self.waker {
            waker.wake_by_ref();
        }
    }
}

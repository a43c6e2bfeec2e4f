//! Queues interim responses, such as 103 Early Hints, for an HTTP/1.1 client (RFC 9110 §15.2).
//!
//! hyper sends no interim response except its own 100. The client's connection therefore writes the
//! queued ones when hyper has nothing left to write. The handler delays the final response until
//! then.

use std::future::poll_fn;
use std::task::{Poll, Waker};

use http::{HeaderMap, StatusCode, header};
use parking_lot::Mutex;

use crate::sanitize::strip_hop_by_hop;
use crate::trailer_writer::write_fields;

/// Maximum number of queued bytes per client. Further interim responses are dropped.
const QUEUED_BYTES_MAX: usize = 64 * 1024;

/// The unsent interim responses of one connection.
#[derive(Debug, Default)]
pub(crate) struct InterimQueue(Mutex<InterimQueueState>);

#[derive(Debug, Default)]
struct InterimQueueState {
    queued: Vec<u8>,
    /// The number of requests that have their final response.
    finished_requests: u64,
    /// Wakes the connection's task, which runs both the writer and the handler.
    waker: Option<Waker>,
}

impl InterimQueue {
    /// Queues an interim response to request `number`, unless it already has its final response.
    pub(crate) fn push(&self, number: u64, status: StatusCode, headers: &HeaderMap) {
        let mut headers = headers.clone();
        strip_hop_by_hop(&mut headers);
        headers.remove(header::CONTENT_LENGTH);
        let reason = status.canonical_reason().unwrap_or_default();
        let mut head = format!("HTTP/1.1 {} {reason}\r\n", status.as_str()).into_bytes();
        write_fields(&headers, &mut head);
        let mut state = self.0.lock();
        if number >= state.finished_requests && state.queued.len() + head.len() <= QUEUED_BYTES_MAX
        {
            state.queued.append(&mut head);
            state.wake();
        }
    }

    /// Takes the queued bytes, which must be written before any others. Registers `waker` for new
    /// ones.
    pub(crate) fn take(&self, waker: &Waker) -> Vec<u8> {
        let mut state = self.0.lock();
        state.register(waker);
        if !state.queued.is_empty() {
            // The handler may be waiting in `finish`.
            state.wake();
        }
        std::mem::take(&mut state.queued)
    }

    /// Stops queueing for request `number`, and waits until the connection has emptied the queue.
    pub(crate) async fn finish(&self, number: u64) {
        poll_fn(|cx| {
            let mut state = self.0.lock();
            state.finished_requests = number + 1;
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

//! Interim answers, such as 103 Early Hints, on their way to an HTTP/1.1 client (RFC 9110 §15.2).
//!
//! The HTTP library sends none but its own 100. So they wait here, and the client's connection writes them
//! when the library has nothing left to write. The handler keeps the final answer back until then.

use std::future::poll_fn;
use std::task::{Poll, Waker};

use http::{HeaderMap, StatusCode, header};
use parking_lot::Mutex;

use crate::sanitize::strip_hop_by_hop;
use crate::trailing::write_fields;

/// The most bytes that wait for a client. Further interim answers are dropped.
const WAITING_MAX: usize = 64 * 1024;

/// The interim answers of one connection.
#[derive(Debug, Default)]
pub(crate) struct Interim(Mutex<State>);

#[derive(Debug, Default)]
struct State {
    waiting: Vec<u8>,
    /// How many requests have their final answer.
    answered: u64,
    /// The connection's task, in which both its writer and its handler run.
    task: Option<Waker>,
}

impl Interim {
    /// Queues an interim answer to request `number`, unless that has its final answer.
    pub(crate) fn push(&self, number: u64, status: StatusCode, headers: &HeaderMap) {
        let mut headers = headers.clone();
        strip_hop_by_hop(&mut headers);
        headers.remove(header::CONTENT_LENGTH);
        let reason = status.canonical_reason().unwrap_or_default();
        let mut head = format!("HTTP/1.1 {} {reason}\r\n", status.as_str()).into_bytes();
        write_fields(&headers, &mut head);
        let mut state = self.0.lock();
        if number >= state.answered && state.waiting.len() + head.len() <= WAITING_MAX {
            state.waiting.append(&mut head);
            state.wake();
        }
    }

    /// The bytes to write before any others. `task` is woken when there are more.
    pub(crate) fn take(&self, task: &Waker) -> Vec<u8> {
        let mut state = self.0.lock();
        state.register(task);
        if !state.waiting.is_empty() {
            // The handler may wait for this.
            state.wake();
        }
        std::mem::take(&mut state.waiting)
    }

    /// Accepts no more for request `number`, and waits until the connection has taken the rest.
    pub(crate) async fn finish(&self, number: u64) {
        poll_fn(|cx| {
            let mut state = self.0.lock();
            state.answered = number + 1;
            state.register(cx.waker());
            if state.waiting.is_empty() { Poll::Ready(()) } else { Poll::Pending }
        })
        .await;
    }
}

impl State {
    fn register(&mut self, task: &Waker) {
        self.task.get_or_insert_with(|| task.clone()).clone_from(task);
    }

    fn wake(&self) {
        if let Some(task) = &self.task {
            task.wake_by_ref();
        }
    }
}

//! A connection's queue of requests, and its unsent output.

use core::mem;
use std::collections::VecDeque;

use synod_base::Time;
use synod_znode::Identity;

use crate::wire::{Request, RequestError, WatchEvent};
use crate::{ConnectionId, TrafficStats};

/// Reading pauses at this many queued requests, or this many bytes of them.
const QUEUED_MAX: usize = 1000;
const QUEUED_BYTES_MAX: usize = 2 << 20;

/// Requests wait while this much output is unsent.
const OUTPUT_BYTES_MAX: usize = 256 << 10;

#[derive(Debug)]
pub(in crate::server) struct ClientIo {
    pub(in crate::server) id: ConnectionId,
    pub(in crate::server) identities: Vec<Identity>,
    pub(in crate::server) output: Vec<u8>,
    /// The last time that a request arrived or was started.
    pub(in crate::server) active_at: Time,
    pub(in crate::server) traffic: TrafficStats,
    /// The size of the events since the driver last took any output.
    pub(super) event_bytes: usize,
    queue: VecDeque<QueuedRequest>,
    queued_bytes: usize,
}

#[derive(Debug)]
pub(super) struct QueuedRequest {
    pub(super) origin: RequestOrigin,
    pub(super) request: Result<Request, RequestError>,
    pub(super) len: usize,
}

/// The part of a request that its response needs.
#[derive(Clone, Copy, Debug)]
pub(super) struct RequestOrigin {
    pub(super) xid: i32,
    received_at: Time,
}

impl ClientIo {
    pub(in crate::server) fn new(id: ConnectionId, now: Time, identities: Vec<Identity>) -> Self {
        Self {
            id,
            identities,
            output: Vec::new(),
            active_at: now,
            traffic: TrafficStats::default(),
            event_bytes: 0,
            queue: VecDeque::new(),
            queued_bytes: 0,
        }
    }

    pub(in crate::server) fn enqueue(
        &mut self,
        now: Time,
        xid: i32,
        request: Result<Request, RequestError>,
        len: usize,
    ) {
        self.active_at = now;
        self.queued_bytes += len;
        let origin = RequestOrigin { xid, received_at: now };
        self.queue.push_back(QueuedRequest { origin, request, len });
    }

    /// Takes the next request if `accepts` does, unless the client is slow to read its responses.
    pub(super) fn dequeue_if(
        &mut self,
        now: Time,
        accepts: impl FnOnce(&QueuedRequest) -> bool,
    ) -> Option<QueuedRequest> {
        if self.output.len() >= OUTPUT_BYTES_MAX || !self.queue.front().is_some_and(accepts) {
            return None;
        }
        self.active_at = now;
        self.queue.pop_front().inspect(|queued| self.queued_bytes -= queued.len)
    }

    pub(in crate::server) fn queued(&self) -> usize {
        self.queue.len()
    }

    pub(in crate::server) fn is_queue_full(&self) -> bool {
        self.queue.len() >= QUEUED_MAX || self.queued_bytes >= QUEUED_BYTES_MAX
    }

    pub(super) fn count_response(&mut self, now: Time, origin: RequestOrigin) {
        self.traffic.record_response(now.since(origin.received_at));
    }

    pub(super) fn send_event(&mut self, event: &WatchEvent) {
        self.traffic.events += 1;
        event.encode(&mut self.output);
    }

    /// Swaps the output with an empty buffer.
    pub(in crate::server) fn take_output(&mut self, out: &mut Vec<u8>) {
        if !self.output.is_empty() {
            self.event_bytes = 0;
            mem::swap(&mut self.output, out);
        }
    }
}

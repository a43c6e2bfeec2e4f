//! Detects public connections that are idle, or that send or read too slowly.
//!
//! Bodies record whether they wait for the client, and the socket counts bytes. A timer samples
//! both, so requests never read the clock, and one rule covers HTTP/1.1 and HTTP/2 flow control.
//! Time spent waiting for a service does not count.

use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicUsize};
use std::task::{Context, Poll};
use std::time::Duration;

use http_body::{Body, Frame, SizeHint};
use tokio::sync::OwnedSemaphorePermit;

use crate::connection_limit::AddressPermit;

/// The bytes that a client must transfer within the timeout, for each body that waits for it.
const PROGRESS_MIN: usize = 16 * 1024;
const SAMPLES_PER_TIMEOUT: u32 = 6;

/// The activity of one public connection.
pub(crate) struct PublicClient {
    _permit: OwnedSemaphorePermit,
    /// `None` for a trusted proxy.
    address: Option<AddressPermit>,
    requests: AtomicUsize,
    /// Whether a request has finished since the last sample.
    has_finished_request: AtomicBool,
    waiting_bodies: AtomicUsize,
    /// The bytes transferred since the last sample that showed progress.
    bytes: AtomicUsize,
}

impl PublicClient {
    pub(crate) fn new(permit: OwnedSemaphorePermit, address: Option<AddressPermit>) -> Self {
        Self {
            _permit: permit,
            address,
            requests: AtomicUsize::new(0),
            has_finished_request: AtomicBool::new(false),
            waiting_bodies: AtomicUsize::new(0),
            bytes: AtomicUsize::new(0),
        }
    }

    pub(crate) fn record_bytes(&self, size: usize) {
        self.bytes.fetch_add(size, Relaxed);
    }

    /// Returns the number of requests in flight from the client's address.
    pub(crate) fn address_requests(&self) -> usize {
        self.address.as_ref().map_or(0, |address| address.requests.load(Relaxed))
    }

    /// Completes once the client has made no progress for `timeout`.
    pub(crate) async fn stalled(&self, timeout: Duration) {
        let mut stalled_samples = 0;
        // The first sample may come right after the wait began.
        while stalled_samples <= SAMPLES_PER_TIMEOUT {
            tokio::time::sleep(timeout / SAMPLES_PER_TIMEOUT).await;
            stalled_samples = if self.take_progress() { 0 } else { stalled_samples + 1 };
        }
    }

    fn take_progress(&self) -> bool {
        let was_used = self.has_finished_request.swap(false, Relaxed);
        let is_idle = !was_used && self.requests.load(Relaxed) == 0;
        // An idle connection may still be sending the buffered end of a response.
        let waiting = self.waiting_bodies.load(Relaxed).max(usize::from(is_idle));
        let has_progress = self.bytes.load(Relaxed) >= waiting * PROGRESS_MIN;
        if has_progress {
            self.bytes.store(0, Relaxed);
        }
        has_progress
    }

    fn request_counters(&self) -> impl Iterator<Item = &AtomicUsize> {
        self.address.iter().map(|address| &*address.requests).chain([&self.requests])
    }
}

/// Records whether one body waits for the client.
pub(crate) struct ClientWait {
    client: Arc<PublicClient>,
    is_waiting: bool,
}

impl ClientWait {
    pub(crate) fn new(client: Arc<PublicClient>) -> Self {
        Self { client, is_waiting: false }
    }

    pub(crate) fn set(&mut self, is_waiting: bool) {
        match (std::mem::replace(&mut self.is_waiting, is_waiting), is_waiting) {
            (false, true) => _ = self.client.waiting_bodies.fetch_add(1, Relaxed),
            (true, false) => _ = self.client.waiting_bodies.fetch_sub(1, Relaxed),
            _ => {}
        }
    }
}

impl Drop for ClientWait {
    fn drop(&mut self) {
        self.set(false);
    }
}

/// Counts a request as in flight until it is dropped.
pub(crate) struct PublicRequestGuard(ClientWait);

impl PublicRequestGuard {
    pub(crate) fn new(client: Arc<PublicClient>) -> Self {
        for counter in client.request_counters() {
            counter.fetch_add(1, Relaxed);
        }
        Self(ClientWait::new(client))
    }
}

impl Drop for PublicRequestGuard {
    fn drop(&mut self) {
        self.0.client.has_finished_request.store(true, Relaxed);
        for counter in self.0.client.request_counters() {
            counter.fetch_sub(1, Relaxed);
        }
    }
}

/// A response body that waits for the client whenever it does not wait for the service.
pub(crate) struct MonitoredBody<B> {
    inner: B,
    guard: Option<PublicRequestGuard>,
}

impl<B> MonitoredBody<B> {
    pub(crate) fn new(inner: B, mut guard: Option<PublicRequestGuard>) -> Self {
        if let Some(guard) = &mut guard {
            guard.0.set(true);
        }
        Self { inner, guard }
    }
}

impl<B: Body + Unpin> Body for MonitoredBody<B> {
    type Data = B::Data;
    type Error = B::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<B::Data>, B::Error>>> {
        let frame = Pin::new(&mut self.inner).poll_frame(cx);
        if let Some(guard) = &mut self.guard {
            guard.0.set(frame.is_ready());
        }
        frame
    }

    fn is_end_stream(&self) -> bool {
        self.inner.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.inner.size_hint()
    }
}

#[cfg(test)]
mod tests {
    use tokio::sync::Semaphore;

    use super::*;

    #[test]
    fn requires_progress_only_while_waiting_for_the_client() {
        for (case, waits, bytes, expected) in [
            ("idle", &[][..], 100, false),
            ("sending a buffered response", &[], PROGRESS_MIN, true),
            ("waiting for the service", &[false], 0, true),
            ("slow", &[true, false], PROGRESS_MIN - 1, false),
            ("fast enough", &[true, false], PROGRESS_MIN, true),
            ("too slow for two streams", &[true, true], PROGRESS_MIN, false),
        ] {
            let permit = Arc::new(Semaphore::new(1)).try_acquire_owned().unwrap();
            let client = Arc::new(PublicClient::new(permit, None));
            let start = |is_waiting: &bool| {
                let mut guard = PublicRequestGuard::new(client.clone());
                guard.0.set(*is_waiting);
                guard
            };
            let guards: Vec<_> = waits.iter().map(start).collect();
            client.record_bytes(bytes);
            assert_eq!(client.take_progress(), expected, "{case}");
            drop(guards);
            assert_eq!(client.take_progress(), !waits.is_empty(), "after {case}");
        }
    }
}

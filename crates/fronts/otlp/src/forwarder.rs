//! Forwards received telemetry to an external OTLP backend, or to a server of the cluster.
//!
//! Forwarding never blocks ingestion. Each signal has a queue of bounded size and one request in
//! flight, which may combine several batches. A request that is too large for the backend is split
//! in half and resent. Data is dropped if the queue is full or the backend rejects it, and the
//! count and reason are logged.

use std::collections::{BTreeMap, VecDeque};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use bytes::Bytes;
use synod_serve::LogThrottle;
use synod_task::{TaskKind, Tasks};
use synod_telemetry::OtlpBatch;
use tokio::sync::Notify;
use tokio::time::{self, sleep_until, timeout};

use crate::backend::{ForwardError, OtlpBackend};
use crate::destination::Destination;
use crate::retry::{self, FailedAttempt, RetryDecision};
use crate::signal::OtlpSignal;
use crate::wire;

const TASK: TaskKind = TaskKind::long_running("otlp-forwarder").graceful();

/// Maximum queued bytes per signal, excluding the request in flight.
const QUEUED_BYTES_MAX: usize = 4 << 20;

/// Batches are combined up to this size. nginx accepts 1 MiB by default.
const JOINED_BYTES_MAX: usize = 1_000_000;

/// Requests up to this size are not split. Otherwise a backend that rejects everything as too large
/// would get one request per record.
const SPLIT_BYTES_MIN: usize = 16 << 10;

/// An outage is logged once this many retries have failed.
const QUIET_RETRIES: u32 = 1;

/// Total time allowed for the remaining requests when the daemon stops.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(1);

/// A handle to the forwarding queues, which clones share.
#[derive(Clone)]
pub struct Forwarder(Arc<BTreeMap<OtlpSignal, SignalQueue>>);

#[derive(Default)]
struct SignalQueue {
    /// The name of the destination in log messages.
    receiver: String,
    state: Mutex<QueueState>,
    notify: Notify,
    warnings: LogThrottle,
}

#[derive(Default)]
struct QueueState {
    /// Encoded requests, oldest first. Concatenated protobuf messages merge, so each entry is one
    /// valid message.
    requests: VecDeque<Vec<u8>>,
    /// Records dropped since the last warning because the queue was full.
    dropped: u64,
    /// Whether a batch was dropped since the last request was removed.
    has_overflowed: bool,
}

pub(crate) fn encode_batch(batch: &OtlpBatch) -> Vec<u8> {
    match batch {
        OtlpBatch::Logs(resources) => encode(resources),
        OtlpBatch::Metrics(resources) => encode(resources),
        OtlpBatch::Traces(resources) => encode(resources),
    }
}

/// Encodes an export request. For every signal, it consists of the repeated field 1.
fn encode<M: prost::Message>(resources: &[M]) -> Vec<u8> {
    const FIRST_FIELD: u8 = 1 << 3 | 2;
    let mut bytes = Vec::new();
    for resource in resources {
        bytes.push(FIRST_FIELD);
        resource.encode_length_delimited(&mut bytes).expect("encoding into a Vec cannot fail");
    }
    bytes
}

impl Forwarder {
    /// Sends to `backend` until `tasks` are cancelled.
    #[must_use]
    pub fn start(backend: &OtlpBackend, tasks: &Tasks) -> Self {
        Self::spawn(&Destination::Backend(Box::new(backend.clone())), tasks)
    }

    pub(crate) fn spawn(backend: &Destination, tasks: &Tasks) -> Self {
        let queue = || SignalQueue { receiver: backend.to_string(), ..SignalQueue::default() };
        let queues = OtlpSignal::ALL.map(|signal| (signal, queue()));
        let forwarder = Self(Arc::new(queues.into()));
        for signal in OtlpSignal::ALL {
            let (forwarder, backend, owned_tasks) =
                (forwarder.clone(), backend.clone(), tasks.clone());
            tasks.spawn(TASK, async move { forwarder.run(signal, backend, &owned_tasks).await });
        }
        forwarder
    }

    /// Queues a copy of `batch`, or drops it if the queue is full.
    pub fn forward(&self, batch: &OtlpBatch) {
        self.enqueue(OtlpSignal::from_batch(batch), &encode_batch(batch));
    }

    /// Returns false if the queue is full.
    pub(crate) fn enqueue(&self, signal: OtlpSignal, bytes: &[u8]) -> bool {
        let queue = &self.0[&signal];
        let mut state = queue.lock();
        let queued_bytes: usize = state.requests.iter().map(Vec::len).sum();
        // An empty queue accepts a batch of any size.
        if queued_bytes == 0 || queued_bytes + bytes.len() <= QUEUED_BYTES_MAX {
            match state.requests.back_mut() {
                Some(last) if last.len() + bytes.len() <= JOINED_BYTES_MAX => last.extend(bytes),
                _ => state.requests.push_back(bytes.to_vec()),
            }
            queue.notify.notify_one();
            true
        } else {
            state.dropped += signal.record_count(bytes);
            state.has_overflowed = true;
            if queue.warnings.allow(Instant::now()).is_some() {
                state.log_dropped(signal, &queue.receiver);
            }
            false
        }
    }

    async fn run(&self, signal: OtlpSignal, backend: Destination, tasks: &Tasks) {
        let queue = &self.0[&signal];
        let mut exporter = SignalExporter {
            signal,
            queue,
            backend,
            backend_warnings: LogThrottle::default(),
            tasks,
            deadline: None,
        };
        loop {
            tokio::select! {
                biased;
                () = queue.notify.notified() => {}
                () = tasks.cancelled() => return,
            }
            while let Some(request) = queue.pop() {
                exporter.deliver(request.into()).await;
            }
            queue.lock().log_dropped(signal, &queue.receiver);
        }
    }
}

impl SignalQueue {
    fn lock(&self) -> MutexGuard<'_, QueueState> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Removes the oldest request.
    fn pop(&self) -> Option<Vec<u8>> {
        let mut state = self.lock();
        state.has_overflowed = false;
        state.requests.pop_front()
    }
}

impl QueueState {
    fn log_dropped(&mut self, signal: OtlpSignal, receiver: &str) {
        let dropped = std::mem::take(&mut self.dropped);
        if dropped > 0 {
            tracing::warn!(%signal, dropped, "{receiver} cannot keep up; dropping telemetry");
        }
    }
}

/// Sends the requests of one signal.
struct SignalExporter<'a> {
    signal: OtlpSignal,
    queue: &'a SignalQueue,
    backend: Destination,
    backend_warnings: LogThrottle,
    tasks: &'a Tasks,
    /// The shutdown deadline, set when the daemon starts to stop.
    deadline: Option<time::Instant>,
}

impl SignalExporter<'_> {
    /// Sends a request, splitting it if necessary, and logs any dropped records.
    async fn deliver(&mut self, request: Bytes) {
        let signal = self.signal;
        let (mut parts, mut dropped, mut last_reason) = (vec![request], 0, None);
        while let Some(part) = parts.pop() {
            let failure = match self.send(&part).await {
                Ok(response) => {
                    match OtlpSignal::parse_partial_success(&response) {
                        Some((0, warning)) => self.log_warning(&warning),
                        Some((rejected, reason)) => {
                            dropped = rejected.saturating_add(dropped);
                            last_reason = Some(reason);
                        }
                        None => {}
                    }
                    continue;
                }
                Err(failure) => failure,
            };
            if matches!(failure, ForwardError::TooLarge { .. })
                && part.len() > SPLIT_BYTES_MIN
                && let Some([first, second]) = wire::split_request(&part)
            {
                parts.extend([second, first].map(Bytes::from));
                continue;
            }
            let lost = signal.record_count(&part);
            let (ForwardError::Permanent { reason }
            | ForwardError::Transient { reason, .. }
            | ForwardError::TooLarge { reason }) = failure;
            dropped = lost.saturating_add(dropped);
            last_reason = Some(reason);
        }
        if let Some(reason) = last_reason {
            tracing::warn!(%signal, dropped, reason, "failed to forward some telemetry to {}", self.backend);
        }
    }

    fn log_warning(&self, warning: &str) {
        if self.backend_warnings.allow(Instant::now()).is_some() {
            tracing::warn!(signal = %self.signal, warning, "the OTLP backend accepted telemetry with a warning");
        }
    }

    /// Sends a request, retrying transient errors, and returns the response body.
    async fn send(&mut self, request: &Bytes) -> Result<Bytes, ForwardError> {
        let (signal, mut retries) = (self.signal, 0);
        loop {
            let response = self.attempt(request).await;
            let Err(ForwardError::Transient { reason, retry_after }) = &response else {
                if retries > QUIET_RETRIES && response.is_ok() {
                    tracing::info!(%signal, retries, "{} is available again", self.backend);
                }
                return response;
            };
            if retries == QUIET_RETRIES {
                tracing::warn!(%signal, reason, "{} is unavailable; buffering telemetry", self.backend);
            }
            let decision = retry::decide(FailedAttempt {
                retries,
                retry_after: *retry_after,
                has_overflowed: self.queue.lock().has_overflowed,
                is_stopping: self.tasks.is_cancelled(),
                jitter: synod_sys::random::bytes().map_or(0, u8::from_le_bytes),
            });
            let (RetryDecision::Drop(delay) | RetryDecision::Retry(delay)) = decision;
            // On shutdown, make one last attempt at once.
            let _ = timeout(delay, self.tasks.cancelled()).await;
            match decision {
                RetryDecision::Drop(_) => return response,
                RetryDecision::Retry(_) => retries = retries.saturating_add(1),
            }
        }
    }

    async fn attempt(&mut self, request: &Bytes) -> Result<Bytes, ForwardError> {
        tokio::select! {
            // Start no request after the deadline.
            biased;
            () = shutdown_deadline(self.tasks, &mut self.deadline) => {
                let reason = "the daemon stopped before the backend responded".into();
                Err(ForwardError::Permanent { reason })
            }
            response = self.backend.post(self.signal.http_path(), request.clone()) => response,
        }
    }
}

/// Completes at the deadline, which is set when `tasks` are first seen cancelled.
async fn shutdown_deadline(tasks: &Tasks, deadline: &mut Option<time::Instant>) {
    tasks.cancelled().await;
    sleep_until(*deadline.get_or_insert_with(|| time::Instant::now() + SHUTDOWN_TIMEOUT)).await;
}

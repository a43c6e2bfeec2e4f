//! Passes what is taken on to another backend that speaks OTLP.
//!
//! Nobody waits for it. What is taken waits here, a bounded number of bytes of each signal, and leaves as soon as the
//! request before is answered, several batches in one. A request that is too large for the backend is sent again in
//! halves. What finds no room, and what the backend does not take after some tries, is dropped; the log says how much
//! and why.

use std::collections::{BTreeMap, VecDeque};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use bytes::Bytes;
use synod_base::Backoff;
use synod_serve::LogThrottle;
use synod_task::{TaskKind, Tasks};
use synod_telemetry::OtlpBatch;
use tokio::sync::Notify;
use tokio::time::{self, sleep, sleep_until};

use crate::backend::{ForwardError, OtlpBackend};
use crate::message::PayloadFormat;
use crate::signal::{OtlpSignal, record_count};
use crate::wire;

const TASK: TaskKind = TaskKind::long_running("otlp-forwarder").graceful();

/// Bytes of one signal that wait, beside the request that is on its way.
const QUEUED_BYTES_MAX: usize = 4 << 20;

/// Batches are joined up to so many bytes. By default nginx takes 1 MiB.
const JOINED_BYTES_MAX: usize = 1_000_000;

/// A request that is no longer is not halved: a backend that finds everything too large would be asked for each
/// record.
const SPLIT_BYTES_MIN: usize = 16 << 10;

/// How often a request is sent, and what is waited after the first time. The wait doubles.
const ATTEMPTS_MAX: u32 = 6;
const BACKOFF_MIN: Duration = Duration::from_secs(1);
/// What a backend may ask for.
const BACKOFF_MAX: Duration = Duration::from_secs(30);
/// How long all answers together may still take when the daemon ends.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(1);

/// Passes on what is taken. Clones are the same.
#[derive(Clone)]
pub struct Forwarder(Arc<BTreeMap<OtlpSignal, SignalQueue>>);

/// What waits of a signal.
#[derive(Default)]
struct SignalQueue {
    state: Mutex<QueueState>,
    notify: Notify,
    warnings: LogThrottle,
}

#[derive(Default)]
struct QueueState {
    /// The oldest first. The fields of messages that follow each other add up, so each is one message.
    requests: VecDeque<Vec<u8>>,
    /// What found no room since that was last said.
    dropped: u64,
}

/// The requests of all signals have nothing but a first field, which repeats.
fn encode<M: prost::Message>(resources: &[M]) -> Vec<u8> {
    const FIRST_FIELD: u8 = 1 << 3 | 2;
    let mut bytes = Vec::new();
    for resource in resources {
        bytes.push(FIRST_FIELD);
        resource.encode_length_delimited(&mut bytes).expect("memory takes everything");
    }
    bytes
}

impl Forwarder {
    /// Sends to `backend` until `tasks` are cancelled.
    #[must_use]
    pub fn start(backend: &OtlpBackend, tasks: &Tasks) -> Self {
        let queues = OtlpSignal::ALL.map(|signal| (signal, SignalQueue::default()));
        let forwarder = Self(Arc::new(queues.into()));
        for signal in OtlpSignal::ALL {
            let (forwarder, backend, owned_tasks) =
                (forwarder.clone(), backend.clone(), tasks.clone());
            tasks.spawn(TASK, async move { forwarder.run(signal, backend, &owned_tasks).await });
        }
        forwarder
    }

    /// Has a copy of a batch sent, if there is room for it.
    pub fn forward(&self, batch: &OtlpBatch) {
        let (signal, count) = (OtlpSignal::from_batch(batch), record_count(batch));
        let bytes = match batch {
            OtlpBatch::Logs(resources) => encode(resources),
            OtlpBatch::Metrics(resources) => encode(resources),
            OtlpBatch::Traces(resources) => encode(resources),
        };
        let queue = &self.0[&signal];
        let mut state = queue.state.lock().unwrap_or_else(PoisonError::into_inner);
        let queued_bytes: usize = state.requests.iter().map(Vec::len).sum();
        // Alone even the longest has room.
        if queued_bytes == 0 || queued_bytes + bytes.len() <= QUEUED_BYTES_MAX {
            match state.requests.back_mut() {
                Some(last) if last.len() + bytes.len() <= JOINED_BYTES_MAX => last.extend(bytes),
                _ => state.requests.push_back(bytes),
            }
            queue.notify.notify_one();
        } else {
            state.dropped += count;
            if queue.warnings.allow(Instant::now()).is_some() {
                let dropped = std::mem::take(&mut state.dropped);
                tracing::warn!(%signal, dropped, "more comes than the OTLP backend takes");
            }
        }
    }

    async fn run(&self, signal: OtlpSignal, backend: OtlpBackend, tasks: &Tasks) {
        let queue = &self.0[&signal];
        let mut exporter = SignalExporter { signal, backend, tasks, deadline: None };
        loop {
            tokio::select! {
                biased;
                () = queue.notify.notified() => {}
                () = tasks.cancelled() => return,
            }
            while let Some(request) = queue.pop() {
                exporter.deliver(request.into()).await;
            }
        }
    }
}

impl SignalQueue {
    /// The request that has waited longest.
    fn pop(&self) -> Option<Vec<u8>> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner).requests.pop_front()
    }
}

/// Sends the requests of one signal.
struct SignalExporter<'a> {
    signal: OtlpSignal,
    backend: OtlpBackend,
    tasks: &'a Tasks,
    /// Until when answers are waited for, once the daemon ends.
    deadline: Option<time::Instant>,
}

impl SignalExporter<'_> {
    /// Has a request taken, whole or in parts, and logs what is not.
    async fn deliver(&mut self, request: Bytes) {
        let signal = self.signal;
        let (mut parts, mut dropped, mut last_reason) = (vec![request], 0, None);
        while let Some(part) = parts.pop() {
            let failure = match self.send(&part).await {
                Ok(response) => {
                    if let Some((rejected, reason)) = OtlpSignal::parse_rejected(&response) {
                        dropped = rejected.saturating_add(dropped);
                        last_reason = Some(reason);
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
            let lost = signal
                .decode(PayloadFormat::Protobuf, &part)
                .map_or(0, |batch| record_count(&batch));
            let (ForwardError::Permanent { reason }
            | ForwardError::Transient { reason, .. }
            | ForwardError::TooLarge { reason }) = failure;
            dropped = lost.saturating_add(dropped);
            last_reason = Some(reason);
        }
        if let Some(reason) = last_reason {
            tracing::warn!(%signal, dropped, reason, "the OTLP backend has not taken everything");
        }
    }

    /// Sends a request until it is taken or refused, and returns the answer.
    async fn send(&mut self, request: &Bytes) -> Result<Bytes, ForwardError> {
        let Self { signal, backend, tasks, deadline } = self;
        let mut delay = BACKOFF_MIN;
        for attempt in 1.. {
            let response = tokio::select! {
                // After the deadline nothing more is begun.
                biased;
                () = shutdown_deadline(tasks, deadline) => {
                    let reason = "there was no answer when the daemon ended".into();
                    return Err(ForwardError::Permanent { reason });
                }
                response = backend.post(signal.http_path(), request.clone()) => response,
            };
            let Err(ForwardError::Transient { retry_after, .. }) = response else {
                return response;
            };
            if attempt == ATTEMPTS_MAX || tasks.is_cancelled() {
                return response;
            }
            tokio::select! {
                () = sleep(retry_after.unwrap_or(delay).min(BACKOFF_MAX)) => {}
                // Once more, and no later than that.
                () = tasks.cancelled() => {}
            }
            delay = Backoff::new(BACKOFF_MIN, BACKOFF_MAX).after(delay);
        }
        unreachable!("it ends with the last try")
    }
}

/// Completes at the deadline, which is set when `tasks` are first seen cancelled.
async fn shutdown_deadline(tasks: &Tasks, deadline: &mut Option<time::Instant>) {
    tasks.cancelled().await;
    sleep_until(*deadline.get_or_insert_with(|| time::Instant::now() + SHUTDOWN_TIMEOUT)).await;
}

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

use crate::backend::{Backend, Failure};
use crate::message::Format;
use crate::signal::{Signal, count};
use crate::wire;

const TASK: TaskKind = TaskKind::long_running("otlp-forwarder").graceful();

/// Bytes of one signal that wait, beside the request that is on its way.
const WAITING_BYTES_MAX: usize = 4 << 20;

/// Batches are joined up to so many bytes. By default nginx takes 1 MiB.
const JOINED_BYTES_MAX: usize = 1_000_000;

/// A request that is no longer is not halved: a backend that finds everything too large would be asked for each
/// record.
const HALVED_BYTES_MIN: usize = 16 << 10;

/// How often a request is sent, and what is waited after the first time. The wait doubles.
const TRIES_MAX: u32 = 6;
const PAUSE: Duration = Duration::from_secs(1);
/// What a backend may ask for.
const PAUSE_MAX: Duration = Duration::from_secs(30);
/// How long all answers together may still take when the daemon ends.
const LAST_ANSWER: Duration = Duration::from_secs(1);

/// Passes on what is taken. Clones are the same.
#[derive(Clone)]
pub struct Forwarder(Arc<BTreeMap<Signal, Queue>>);

/// What waits of a signal.
#[derive(Default)]
struct Queue {
    waiting: Mutex<Waiting>,
    came: Notify,
    warnings: LogThrottle,
}

#[derive(Default)]
struct Waiting {
    /// The oldest first. The fields of messages that follow each other add up, so each is one message.
    requests: VecDeque<Vec<u8>>,
    /// What found no room since that was last said.
    dropped: u64,
}

/// The requests of all signals have nothing but a first field, which repeats.
fn encode<M: prost::Message>(all: &[M]) -> Vec<u8> {
    const FIRST_FIELD: u8 = 1 << 3 | 2;
    let mut bytes = Vec::new();
    for one in all {
        bytes.push(FIRST_FIELD);
        one.encode_length_delimited(&mut bytes).expect("memory takes everything");
    }
    bytes
}

impl Forwarder {
    /// Sends to `backend` until `tasks` are cancelled.
    #[must_use]
    pub fn start(backend: &Backend, tasks: &Tasks) -> Self {
        let queues = Signal::ALL.map(|signal| (signal, Queue::default()));
        let forwarder = Self(Arc::new(queues.into()));
        for signal in Signal::ALL {
            let (forwarder, backend, tasks_of) =
                (forwarder.clone(), backend.clone(), tasks.clone());
            tasks.spawn(TASK, async move { forwarder.run(signal, backend, &tasks_of).await });
        }
        forwarder
    }

    /// Has a copy of a batch sent, if there is room for it.
    pub fn pass_on(&self, batch: &OtlpBatch) {
        let (signal, count) = (Signal::of(batch), count(batch));
        let bytes = match batch {
            OtlpBatch::Logs(all) => encode(all),
            OtlpBatch::Metrics(all) => encode(all),
            OtlpBatch::Traces(all) => encode(all),
        };
        let queue = &self.0[&signal];
        let mut waiting = queue.waiting.lock().unwrap_or_else(PoisonError::into_inner);
        let waiting_bytes: usize = waiting.requests.iter().map(Vec::len).sum();
        // Alone even the longest has room.
        if waiting_bytes == 0 || waiting_bytes + bytes.len() <= WAITING_BYTES_MAX {
            match waiting.requests.back_mut() {
                Some(last) if last.len() + bytes.len() <= JOINED_BYTES_MAX => last.extend(bytes),
                _ => waiting.requests.push_back(bytes),
            }
            queue.came.notify_one();
        } else {
            waiting.dropped += count;
            if queue.warnings.allow(Instant::now()).is_some() {
                let dropped = std::mem::take(&mut waiting.dropped);
                tracing::warn!(%signal, dropped, "more comes than the OTLP backend takes");
            }
        }
    }

    async fn run(&self, signal: Signal, backend: Backend, tasks: &Tasks) {
        let queue = &self.0[&signal];
        let mut courier = Courier { signal, backend, tasks, deadline: None };
        loop {
            tokio::select! {
                biased;
                () = queue.came.notified() => {}
                () = tasks.cancelled() => return,
            }
            while let Some(request) = queue.take() {
                courier.deliver(request.into()).await;
            }
        }
    }
}

impl Queue {
    /// The request that has waited longest.
    fn take(&self) -> Option<Vec<u8>> {
        self.waiting.lock().unwrap_or_else(PoisonError::into_inner).requests.pop_front()
    }
}

/// Sends the requests of one signal.
struct Courier<'a> {
    signal: Signal,
    backend: Backend,
    tasks: &'a Tasks,
    /// Until when answers are waited for, once the daemon ends.
    deadline: Option<time::Instant>,
}

impl Courier<'_> {
    /// Has a request taken, whole or in parts, and logs what is not.
    async fn deliver(&mut self, request: Bytes) {
        let signal = self.signal;
        let (mut parts, mut dropped, mut last_reason) = (vec![request], 0, None);
        while let Some(part) = parts.pop() {
            let failure = match self.send(&part).await {
                Ok(answer) => {
                    if let Some((rejected, reason)) = Signal::rejected(&answer) {
                        dropped = rejected.saturating_add(dropped);
                        last_reason = Some(reason);
                    }
                    continue;
                }
                Err(failure) => failure,
            };
            if matches!(failure, Failure::TooLarge { .. })
                && part.len() > HALVED_BYTES_MIN
                && let Some([first, second]) = wire::halves(&part)
            {
                parts.extend([second, first].map(Bytes::from));
                continue;
            }
            let lost = signal.decode(Format::Protobuf, &part).map_or(0, |batch| count(&batch));
            let (Failure::Final { reason }
            | Failure::Passing { reason, .. }
            | Failure::TooLarge { reason }) = failure;
            dropped = lost.saturating_add(dropped);
            last_reason = Some(reason);
        }
        if let Some(reason) = last_reason {
            tracing::warn!(%signal, dropped, reason, "the OTLP backend has not taken everything");
        }
    }

    /// Sends a request until it is taken or refused, and returns the answer.
    async fn send(&mut self, request: &Bytes) -> Result<Bytes, Failure> {
        let Self { signal, backend, tasks, deadline } = self;
        let mut pause = PAUSE;
        for tries in 1.. {
            let answer = tokio::select! {
                // After the deadline nothing more is begun.
                biased;
                () = end(tasks, deadline) => {
                    let reason = "there was no answer when the daemon ended".into();
                    return Err(Failure::Final { reason });
                }
                answer = backend.post(signal.path(), request.clone()) => answer,
            };
            let Err(Failure::Passing { retry_after, .. }) = answer else { return answer };
            if tries == TRIES_MAX || tasks.is_cancelled() {
                return answer;
            }
            tokio::select! {
                () = sleep(retry_after.unwrap_or(pause).min(PAUSE_MAX)) => {}
                // Once more, and no later than that.
                () = tasks.cancelled() => {}
            }
            pause = Backoff::new(PAUSE, PAUSE_MAX).after(pause);
        }
        unreachable!("it ends with the last try")
    }
}

/// Completes at the deadline, which is set when `tasks` are first seen cancelled.
async fn end(tasks: &Tasks, deadline: &mut Option<time::Instant>) {
    tasks.cancelled().await;
    sleep_until(*deadline.get_or_insert_with(|| time::Instant::now() + LAST_ANSWER)).await;
}

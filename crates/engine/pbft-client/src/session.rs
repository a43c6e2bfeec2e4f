//! The session task, which batches queued calls into signed requests and sends one request at a
//! time.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use synod_base::{Bytes, Time, decode_all};
use synod_byzantine::{CallResult, PbftCallError, PbftResponse};
use synod_crypto::ed25519::SigningKey;
use synod_pbft::{PbftOperation, SignedRequest};
use synod_store::Error;
use synod_sys::clock::unix_time;
use synod_task::{TaskKind, Tasks};
use tokio::sync::{Semaphore, mpsc, oneshot};
use tokio::time::Instant;

use crate::attested::Attested;
use crate::members::MemberPool;
use crate::rejections::RoundError;
use crate::round::{DecidedRequest, LateReplyCheck, RequestRound};

/// Maximum number of calls per request. More would save nothing and would block a member for too
/// long.
pub(crate) const CALLS_MAX: usize = 1024;

/// Maximum number of decided requests that wait for late replies. Beyond that, requests are closed
/// as soon as they are decided.
const LINGERING_MAX: usize = 8;
const LINGER_TIMEOUT: Duration = Duration::from_secs(2);

/// The size of a request without its calls: key, session, timestamp, tag, count and signature.
const HEADER_BYTES: usize = 32 + 8 + 8 + 1 + 4 + 64;
/// The length prefix of each call.
const LENGTH_BYTES: usize = 4;

const LATE_REPLIES: TaskKind = TaskKind::transient("quorum-hearing");

pub(crate) enum SessionJob {
    /// An operation sent in its own request. The caller receives the signed replies.
    Unbatched {
        operation: PbftOperation,
        is_write: bool,
        deadline: Instant,
        result_tx: oneshot::Sender<Result<DecidedRequest, Error>>,
    },
    Call(CallJob),
}

pub(crate) struct CallJob {
    pub(crate) call: Bytes,
    pub(crate) is_write: bool,
    /// Whether the call may share a request with other calls.
    pub(crate) is_batchable: bool,
    pub(crate) deadline: Instant,
    pub(crate) result_tx: oneshot::Sender<Result<Attested<CallResult>, Error>>,
}

pub(crate) struct SigningSession {
    members: Arc<MemberPool>,
    key: SigningKey,
    id: u64,
    last_timestamp: Time,
    jobs: mpsc::Receiver<SessionJob>,
    /// Jobs to run before those in the channel. Holds at most one request's retried calls, plus one
    /// job that did not fit into the batch.
    requeued: VecDeque<SessionJob>,
    linger_permits: Arc<Semaphore>,
    tasks: Tasks,
}

/// Returns the maximum encoded size of a call.
pub(crate) fn call_bytes_max() -> usize {
    synod_pbft::PbftOptions::default().batch_bytes_max - HEADER_BYTES - LENGTH_BYTES
}

/// Decodes the results of a request with `count` calls.
pub(crate) fn decode_results(
    decided: &DecidedRequest,
    count: usize,
) -> Result<Vec<CallResult>, Error> {
    match decode_response(decided)? {
        PbftResponse::Results(results) if results.len() == count => Ok(results),
        _ => Err(unexpected_response()),
    }
}

/// Decodes the agreed response, turning a rejection into an error.
pub(crate) fn decode_response(decided: &DecidedRequest) -> Result<PbftResponse, Error> {
    match decode_all(&decided.agreed.result).map_err(|_| unexpected_response())? {
        PbftResponse::Rejected(rejection) => Err(Error::Denied { reason: rejection.to_string() }),
        response => Ok(response),
    }
}

pub(crate) fn unexpected_response() -> Error {
    let reason = "unexpected response from the members; use a client of the same release";
    Error::Unknown { reason: reason.into() }
}

impl SigningSession {
    pub(crate) fn new(
        members: Arc<MemberPool>,
        key: SigningKey,
        id: u64,
        jobs: mpsc::Receiver<SessionJob>,
        tasks: Tasks,
    ) -> Self {
        let linger_permits = Arc::new(Semaphore::new(LINGERING_MAX));
        Self {
            members,
            key,
            id,
            last_timestamp: Time::ZERO,
            jobs,
            requeued: VecDeque::new(),
            linger_permits,
            tasks,
        }
    }

    pub(crate) async fn run(mut self) {
        while let Some(job) = self.next_job().await {
            match job {
                SessionJob::Unbatched { result_tx: decided, .. } if decided.is_closed() => {}
                SessionJob::Unbatched { operation, is_write, deadline, result_tx: decided } => {
                    let outcome = self.order(operation, deadline).await;
                    drop(decided.send(outcome.map_err(|failure| failure.to_store_error(is_write))));
                }
                SessionJob::Call(first) if first.result_tx.is_closed() => {}
                SessionJob::Call(first) => {
                    let calls = self.collect_batch(first);
                    self.order_calls(calls).await;
                }
            }
        }
    }

    async fn next_job(&mut self) -> Option<SessionJob> {
        match self.requeued.pop_front() {
            Some(job) => Some(job),
            None => self.jobs.recv().await,
        }
    }

    /// Collects the queued calls that fit into one request with `first`.
    fn collect_batch(&mut self, first: CallJob) -> Vec<CallJob> {
        let mut remaining_bytes = call_bytes_max() - first.call.len();
        let mut calls = vec![first];
        while calls[0].is_batchable && calls.len() < CALLS_MAX {
            match self.requeued.pop_front().or_else(|| self.jobs.try_recv().ok()) {
                Some(SessionJob::Call(job)) if job.result_tx.is_closed() => {}
                Some(SessionJob::Call(job))
                    if job.is_batchable && job.call.len() + LENGTH_BYTES <= remaining_bytes =>
                {
                    remaining_bytes -= job.call.len() + LENGTH_BYTES;
                    calls.push(job);
                }
                Some(other) => {
                    self.requeued.push_front(other);
                    break;
                }
                None => break,
            }
        }
        calls
    }

    async fn order_calls(&mut self, calls: Vec<CallJob>) {
        let commands = PbftOperation::Commands(calls.iter().map(|job| job.call.clone()).collect());
        let deadline = calls.iter().map(|job| job.deadline).max().expect("the batch is not empty");
        let is_batched = calls.len() > 1;
        match self.order(commands, deadline).await {
            Ok(decided) => {
                self.on_decided(calls, &decided);
                self.spawn_late_reply_check(decided);
            }
            Err(failure) => calls.into_iter().for_each(|job| self.on_failure(job, &failure)),
        }
        if is_batched {
            // Let the callers queue their next calls, so that those are batched too.
            tokio::task::yield_now().await;
        }
    }

    /// Signs `operation`, submits it for ordering, and waits for the agreed result.
    async fn order(
        &mut self,
        operation: PbftOperation,
        deadline: Instant,
    ) -> Result<DecidedRequest, RoundError> {
        self.last_timestamp =
            wall_clock().max(Time::from_nanos(self.last_timestamp.as_nanos() + 1));
        let cluster = self.members.roster().committee().cluster;
        let request =
            SignedRequest::sign(&self.key, cluster, self.id, self.last_timestamp, operation);
        let outcome = RequestRound::run(&self.members, request, deadline).await;
        if matches!(outcome, Err(RoundError::ClockSkew)) {
            // Start a new session. Timestamps must increase within a session, so this one would
            // stay skewed even after a fast clock is corrected.
            (self.id, self.last_timestamp) = (self.id.wrapping_add(1), Time::ZERO);
        }
        outcome
    }

    /// Sends each result to its caller. Retries `Busy` calls, and retries a batched call alone if
    /// its result did not fit into the shared response.
    fn on_decided(&mut self, calls: Vec<CallJob>, decided: &DecidedRequest) {
        let results = match decode_results(decided, calls.len()) {
            Ok(results) => results,
            Err(error) => {
                return calls
                    .into_iter()
                    .for_each(|job| drop(job.result_tx.send(Err(error.clone()))));
            }
        };
        let (attested, was_batched) = (Attested::new(decided, ()), calls.len() > 1);
        for (job, result) in calls.into_iter().zip(results) {
            if was_batched && matches!(result, CallResult::Failed(PbftCallError::TooLong)) {
                self.requeued.push_back(SessionJob::Call(CallJob { is_batchable: false, ..job }));
            } else if matches!(result, CallResult::Failed(PbftCallError::Busy))
                && Instant::now() < job.deadline
            {
                self.requeued.push_back(SessionJob::Call(job));
            } else {
                drop(job.result_tx.send(Ok(attested.clone().map(|()| result))));
            }
        }
    }

    /// Fails the call, unless it is a read that was rejected as stale. Reads are safe to repeat
    /// until their deadline.
    fn on_failure(&mut self, job: CallJob, failure: &RoundError) {
        if matches!(failure, RoundError::Stale(_)) && !job.is_write && Instant::now() < job.deadline
        {
            self.requeued.push_back(SessionJob::Call(job));
        } else {
            drop(job.result_tx.send(Err(failure.to_store_error(job.is_write))));
        }
    }

    fn spawn_late_reply_check(&self, mut decided: DecidedRequest) {
        if let Ok(permit) = Arc::clone(&self.linger_permits).try_acquire_owned() {
            self.tasks.spawn(LATE_REPLIES, async move {
                decided.collect_late_replies(LINGER_TIMEOUT, LateReplyCheck::Differing).await;
                drop(permit);
            });
        }
    }
}

fn wall_clock() -> Time {
    Time::from_nanos(u64::try_from(unix_time().as_nanos()).unwrap_or_default())
}

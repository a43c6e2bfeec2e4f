//! The task that signs: one request at a time, which holds all calls that have gathered meanwhile.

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

use crate::ballot::{Ballot, Check, Decided};
use crate::members::Members;
use crate::refusals::Defeat;
use crate::vouched::Vouched;

/// Calls in one request. More would save nothing, and would make a member's step long.
pub(crate) const CALLS_MAX: usize = 1024;

/// Decided requests whose late replies are awaited, and for how long. While so many wait for a slow
/// member, later requests are closed at once.
const HEARINGS_MAX: usize = 8;
const HEARING_TIME: Duration = Duration::from_secs(2);

/// What a request has beside its calls: key, session, timestamp, tag, count and signature.
const HEAD_BYTES: usize = 32 + 8 + 8 + 1 + 4 + 64;
/// What stands before each call.
const LENGTH_BYTES: usize = 4;

const HEARING: TaskKind = TaskKind::errand("quorum-hearing");

pub(crate) enum Job {
    /// A request of its own, whose caller takes the replies.
    Alone {
        operation: PbftOperation,
        is_write: bool,
        deadline: Instant,
        decided: oneshot::Sender<Result<Decided, Error>>,
    },
    Call(CallJob),
}

pub(crate) struct CallJob {
    pub(crate) call: Bytes,
    pub(crate) is_write: bool,
    /// Whether it may share a request with other calls.
    pub(crate) is_sociable: bool,
    pub(crate) deadline: Instant,
    pub(crate) answer: oneshot::Sender<Result<Vouched<CallResult>, Error>>,
}

pub(crate) struct Session {
    members: Arc<Members>,
    key: SigningKey,
    id: u64,
    last: Time,
    jobs: mpsc::Receiver<Job>,
    /// Jobs that come before those in the channel: at most those of one request, and one more.
    front: VecDeque<Job>,
    hearings: Arc<Semaphore>,
    tasks: Tasks,
}

/// The longest call, in its canonical bytes.
pub(crate) fn call_bytes_max() -> usize {
    synod_pbft::PbftOptions::default().batch_bytes_max - HEAD_BYTES - LENGTH_BYTES
}

/// The answers to a request of `count` calls.
pub(crate) fn answers(decided: &Decided, count: usize) -> Result<Vec<CallResult>, Error> {
    match response(decided)? {
        PbftResponse::Results(answers) if answers.len() == count => Ok(answers),
        _ => Err(astray()),
    }
}

/// What the members have agreed on, unless that is a refusal.
pub(crate) fn response(decided: &Decided) -> Result<PbftResponse, Error> {
    match decode_all(&decided.agreed.result).map_err(|_| astray())? {
        PbftResponse::Rejected(refusal) => Err(Error::Denied { reason: refusal.to_string() }),
        response => Ok(response),
    }
}

pub(crate) fn astray() -> Error {
    let reason = "the members answered what was not asked; use a client of their release";
    Error::Unknown { reason: reason.into() }
}

impl Session {
    pub(crate) fn new(
        members: Arc<Members>,
        key: SigningKey,
        id: u64,
        jobs: mpsc::Receiver<Job>,
        tasks: Tasks,
    ) -> Self {
        let hearings = Arc::new(Semaphore::new(HEARINGS_MAX));
        Self { members, key, id, last: Time::ZERO, jobs, front: VecDeque::new(), hearings, tasks }
    }

    pub(crate) async fn run(mut self) {
        while let Some(job) = self.next().await {
            match job {
                Job::Alone { decided, .. } if decided.is_closed() => {}
                Job::Alone { operation, is_write, deadline, decided } => {
                    let outcome = self.order(operation, deadline).await;
                    drop(decided.send(outcome.map_err(|defeat| defeat.error(is_write))));
                }
                Job::Call(first) if first.answer.is_closed() => {}
                Job::Call(first) => {
                    let calls = self.gather(first);
                    self.order_calls(calls).await;
                }
            }
        }
    }

    async fn next(&mut self) -> Option<Job> {
        match self.front.pop_front() {
            Some(job) => Some(job),
            None => self.jobs.recv().await,
        }
    }

    /// The calls that wait and fit into one request with the first.
    fn gather(&mut self, first: CallJob) -> Vec<CallJob> {
        let mut room = call_bytes_max() - first.call.len();
        let mut calls = vec![first];
        while calls[0].is_sociable && calls.len() < CALLS_MAX {
            match self.front.pop_front().or_else(|| self.jobs.try_recv().ok()) {
                Some(Job::Call(job)) if job.answer.is_closed() => {}
                Some(Job::Call(job))
                    if job.is_sociable && job.call.len() + LENGTH_BYTES <= room =>
                {
                    room -= job.call.len() + LENGTH_BYTES;
                    calls.push(job);
                }
                Some(other) => {
                    self.front.push_front(other);
                    break;
                }
                None => break,
            }
        }
        calls
    }

    async fn order_calls(&mut self, calls: Vec<CallJob>) {
        let commands = PbftOperation::Commands(calls.iter().map(|job| job.call.clone()).collect());
        let deadline = calls.iter().map(|job| job.deadline).max().expect("there is a first");
        let are_many = calls.len() > 1;
        match self.order(commands, deadline).await {
            Ok(decided) => {
                self.on_decided(calls, &decided);
                self.hear_later(decided);
            }
            Err(defeat) => calls.into_iter().for_each(|job| self.on_defeat(job, &defeat)),
        }
        if are_many {
            // The callers bring their next calls, so that those share a request again.
            tokio::task::yield_now().await;
        }
    }

    async fn order(
        &mut self,
        operation: PbftOperation,
        deadline: Instant,
    ) -> Result<Decided, Defeat> {
        self.last = wall_clock().max(Time::from_nanos(self.last.as_nanos() + 1));
        let cluster = self.members.circle().committee().cluster;
        let request = SignedRequest::sign(&self.key, cluster, self.id, self.last, operation);
        let outcome = Ballot::hold(&self.members, request, deadline).await;
        if matches!(outcome, Err(Defeat::Clock)) {
            // If the clock is set back, only a new session can follow it.
            (self.id, self.last) = (self.id.wrapping_add(1), Time::ZERO);
        }
        outcome
    }

    fn on_decided(&mut self, calls: Vec<CallJob>, decided: &Decided) {
        let answers = match answers(decided, calls.len()) {
            Ok(answers) => answers,
            Err(error) => {
                return calls.into_iter().for_each(|job| drop(job.answer.send(Err(error.clone()))));
            }
        };
        let (vouched, had_company) = (Vouched::of(decided, ()), calls.len() > 1);
        for (job, answer) in calls.into_iter().zip(answers) {
            if had_company && matches!(answer, CallResult::Failed(PbftCallError::TooLong)) {
                self.front.push_back(Job::Call(CallJob { is_sociable: false, ..job }));
            } else if matches!(answer, CallResult::Failed(PbftCallError::Busy))
                && Instant::now() < job.deadline
            {
                self.front.push_back(Job::Call(job));
            } else {
                drop(job.answer.send(Ok(vouched.clone().map(|()| answer))));
            }
        }
    }

    /// A read whose replies are lost is simply made again.
    fn on_defeat(&mut self, job: CallJob, defeat: &Defeat) {
        if matches!(defeat, Defeat::Stale(_)) && !job.is_write && Instant::now() < job.deadline {
            self.front.push_back(Job::Call(job));
        } else {
            drop(job.answer.send(Err(defeat.error(job.is_write))));
        }
    }

    fn hear_later(&self, mut decided: Decided) {
        if let Ok(place) = Arc::clone(&self.hearings).try_acquire_owned() {
            self.tasks.spawn(HEARING, async move {
                decided.hear(HEARING_TIME, Check::Differing).await;
                drop(place);
            });
        }
    }
}

fn wall_clock() -> Time {
    Time::from_nanos(u64::try_from(unix_time().as_nanos()).unwrap_or_default())
}

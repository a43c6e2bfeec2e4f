//! The member as a client of its own cluster, on behalf of fronts whose users have no signing keys.
//!
//! Like any client it has one request in flight, and batches calls for the next one meanwhile. A
//! linearizable read adds no call: it waits for the next request, and is served from this member's
//! state once that request is executed here.

use alloc::collections::VecDeque;
use alloc::string::ToString;
use alloc::vec::Vec;
use core::time::Duration;

use synod_base::{Bytes, Time, encode_to_vec};
use synod_keyspace::ApplyEffects;
use synod_machine::{Error, LeaseStatus, Machine, MachineQuery, MachineResponse, RequestToken};
use synod_pbft::{Hash, Pbft, PbftMessage, PbftOperation, PbftRequestError, SignedRequest};

use crate::call::{CallResult, LeaseTime, PbftCall, PbftCallError, PbftResponse};
use crate::options::PbftReplicaOptions;

/// The space reserved in a request for its header and signature.
const ENVELOPE_BYTES: usize = 256;

#[derive(Debug)]
pub(crate) struct LocalClient {
    session: u64,
    /// The timestamp of the last request.
    timestamp: Time,
    queue: VecDeque<LocalWaiter>,
    queued_bytes: usize,
    /// Whether to send a request even if the queue is empty, in order to advance the agreed time.
    needs_time_advance: bool,
    in_flight: Option<SentRequest>,
    /// The monotonic time and the agreed time at which the last request was executed.
    last_executed: Option<(Time, Time)>,
}

#[derive(Debug)]
struct LocalWaiter {
    token: RequestToken,
    operation: LocalOperation,
    queued_at: Time,
}

#[derive(Debug)]
enum LocalOperation {
    Call { bytes: Bytes, is_write: bool },
    Query(MachineQuery),
}

#[derive(Debug)]
struct SentRequest {
    request: SignedRequest,
    waiters: Vec<LocalWaiter>,
    sent_at: Time,
    /// Whether the protocol has accepted and broadcast the request.
    is_accepted: bool,
}

impl LocalClient {
    /// Creates a client. `session` must differ on every start.
    pub(crate) fn new(session: u64) -> Self {
        let (queue, timestamp) = (VecDeque::new(), Time::ZERO);
        Self {
            session,
            timestamp,
            queue,
            queued_bytes: 0,
            needs_time_advance: false,
            in_flight: None,
            last_executed: None,
        }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.queue.is_empty()
            && self.in_flight.as_ref().is_none_or(|in_flight| in_flight.waiters.is_empty())
    }

    /// # Errors
    /// Fails if the call is too large for a request or the queue is full.
    pub(crate) fn on_call(
        &mut self,
        options: &PbftReplicaOptions,
        now: Time,
        token: RequestToken,
        call: &PbftCall,
    ) -> Result<(), Error> {
        let bytes = Bytes::from(encode_to_vec(call));
        let (len, max) = (bytes.len(), options.pbft.batch_bytes_max - ENVELOPE_BYTES);
        if len > max {
            return Err(Error::TooLarge { len, max });
        }
        if self.queued_bytes >= options.pbft.pending_bytes_max {
            return Err(Error::Busy);
        }
        self.queued_bytes += len;
        let operation = LocalOperation::Call { bytes, is_write: call.is_write() };
        self.queue.push_back(LocalWaiter { token, operation, queued_at: now });
        Ok(())
    }

    pub(crate) fn on_query(&mut self, now: Time, token: RequestToken, query: MachineQuery) {
        self.queue.push_back(LocalWaiter {
            token,
            operation: LocalOperation::Query(query),
            queued_at: now,
        });
    }

    /// Requests a batch, the only way to advance the agreed time to `time`. Waits until the agreed
    /// time, extrapolated from the last request, has reached `time`; a member with a fast clock
    /// would otherwise request batches continuously.
    pub(crate) fn advance_time_to(&mut self, now: Time, time: Time) {
        let may_be_due = self
            .last_executed
            .is_none_or(|(executed_at, agreed_time)| agreed_time + now.since(executed_at) >= time);
        self.needs_time_advance = may_be_due && self.in_flight.is_none();
    }

    /// Builds the next request if there is work and no request is in flight.
    pub(crate) fn next_request(
        &mut self,
        options: &PbftReplicaOptions,
        now: Time,
        pbft: &Pbft,
    ) -> Option<SignedRequest> {
        if self.in_flight.is_some() || (self.queue.is_empty() && !self.needs_time_advance) {
            return None;
        }
        let (mut waiters, mut calls, mut size) = (Vec::new(), Vec::new(), ENVELOPE_BYTES);
        while let Some(next) = self.queue.front() {
            if let LocalOperation::Call { bytes, .. } = &next.operation {
                size += bytes.len() + size_of::<u32>();
                if size > options.pbft.batch_bytes_max && !calls.is_empty() {
                    break;
                }
                self.queued_bytes -= bytes.len();
                calls.push(bytes.clone());
            }
            waiters.extend(self.queue.pop_front());
        }
        // Start a new session if the clock was set far back, since timestamps must increase within
        // a session.
        if self.timestamp > pbft.wall_time() + options.pbft.clock_skew_max {
            (self.session, self.timestamp) = (self.session.wrapping_add(1), Time::ZERO);
        }
        self.timestamp = pbft.wall_time().max(self.timestamp + Duration::from_nanos(1));
        let (cluster, operation) = (pbft.epochs().first().cluster, PbftOperation::Commands(calls));
        let request =
            SignedRequest::sign(pbft.signer(), cluster, self.session, self.timestamp, operation);
        self.needs_time_advance = false;
        self.in_flight = Some(SentRequest {
            request: request.clone(),
            waiters,
            sent_at: now,
            is_accepted: false,
        });
        Some(request)
    }

    /// Marks the in-flight request as accepted, since the flush would have reported a rejection.
    pub(crate) fn on_flushed(&mut self) {
        self.in_flight.iter_mut().for_each(|in_flight| in_flight.is_accepted = true);
    }

    /// Responds to the waiters if the executed request is this client's.
    pub(crate) fn on_executed(
        &mut self,
        (now, agreed_time): (Time, Time),
        machine: &mut Machine<PbftMessage>,
        request: Hash,
        response: PbftResponse,
    ) {
        let Some(in_flight) =
            self.in_flight.take_if(|in_flight| in_flight.request.digest() == request)
        else {
            return;
        };
        self.last_executed = Some((now, agreed_time));
        let PbftResponse::Results(results) = response else { return };
        let mut results = results.into_iter();
        for LocalWaiter { token, operation, .. } in in_flight.waiters {
            match operation {
                LocalOperation::Call { .. } => {
                    machine.reply(
                        token,
                        to_machine_result(results.next().expect("each call has a result")),
                    );
                }
                LocalOperation::Query(query) => machine.serve(now, token, query),
            }
        }
    }

    /// Fails the waiters of a request that this member rejected and therefore never broadcast.
    pub(crate) fn on_rejected(
        &mut self,
        machine: &mut Machine<PbftMessage>,
        request: &SignedRequest,
        reason: PbftRequestError,
    ) {
        // A rejection after acceptance concerns a replayed copy and does not determine the outcome.
        let is_own =
            |in_flight: &mut SentRequest| !in_flight.is_accepted && in_flight.request == *request;
        let in_flight = self.in_flight.take_if(is_own);
        for waiter in in_flight.into_iter().flat_map(|in_flight| in_flight.waiters) {
            let error = match reason {
                PbftRequestError::UnknownKey => Error::Denied { reason: KEY_REMOVED.into() },
                _ => Error::Busy,
            };
            machine.reply(waiter.token, Err(error));
        }
    }

    /// Fails the operations older than `timeout`. A write that was already sent may still take
    /// effect, so it gets `Error::Unknown`. All others get `no_effect_error`.
    pub(crate) fn expire(
        &mut self,
        now: Time,
        machine: &mut Machine<PbftMessage>,
        timeout: Duration,
        no_effect_error: &Error,
    ) {
        let is_overdue = |since: Time| now.since(since) >= timeout;
        let in_flight = self.in_flight.take_if(|in_flight| is_overdue(in_flight.sent_at));
        for waiter in in_flight.into_iter().flat_map(|in_flight| in_flight.waiters) {
            let error = match waiter.operation {
                LocalOperation::Call { is_write: true, .. } => Error::Unknown {
                    reason: "timed out waiting for the write to be executed".into(),
                },
                LocalOperation::Call { .. } | LocalOperation::Query(_) => no_effect_error.clone(),
            };
            machine.reply(waiter.token, Err(error));
        }
        while self.queue.front().is_some_and(|waiter| is_overdue(waiter.queued_at))
            && let Some(waiter) = self.queue.pop_front()
        {
            if let LocalOperation::Call { bytes, .. } = &waiter.operation {
                self.queued_bytes -= bytes.len();
            }
            machine.reply(waiter.token, Err(no_effect_error.clone()));
        }
    }
}

const KEY_REMOVED: &str = "the roster no longer lists this member's key";

/// Converts a result to the type that fronts also get under Raft.
fn to_machine_result(result: CallResult) -> Result<MachineResponse, Error> {
    match result {
        CallResult::Applied(outcome) => {
            Ok(MachineResponse::Applied(ApplyEffects { outcome, ..ApplyEffects::default() }))
        }
        CallResult::Lease(LeaseTime { lease, ttl_ms, remaining_ms }) => {
            let (ttl, remaining) =
                (Duration::from_millis(ttl_ms), Duration::from_millis(remaining_ms));
            Ok(MachineResponse::Lease(LeaseStatus { lease, ttl, remaining }))
        }
        CallResult::Failed(PbftCallError::Rejected(error)) => Err(Error::Rejected(error)),
        CallResult::Failed(PbftCallError::ReadOnly) => Err(Error::Denied {
            reason: "this member may only read: the roster does not list its key as a client's"
                .into(),
        }),
        // Earlier calls used up the size limit. This call had no effect and can be retried.
        CallResult::Failed(PbftCallError::Busy | PbftCallError::TooLong) => Err(Error::Busy),
        CallResult::Failed(failure) => Err(Error::Denied { reason: failure.to_string() }),
        CallResult::LeaseKeys(keys) => Ok(MachineResponse::LeaseKeys(keys)),
        CallResult::Leases(leases) => Ok(MachineResponse::Leases(leases)),
        CallResult::Range(range) => Ok(MachineResponse::Range(range)),
        CallResult::Events { .. } | CallResult::Stats(_) => {
            Err(Error::Denied { reason: "a member's own fronts read its state directly".into() })
        }
    }
}

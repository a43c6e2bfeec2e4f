//! Requests that a member has received but not yet executed (§4.1).
//!
//! Every member queues them, not only the primary. A backup relays an overdue request, in case the
//! primary never received it, and later suspects the primary. The primary proposes requests in
//! arrival order. Each key has its own quota, which bounds how much a flooding client can delay the
//! others.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;
use core::mem;

use synod_base::Time;

use crate::batch::RequestBatch;
use crate::context::PbftContext;
use crate::hash::Hash;
use crate::keys::{PublicKey, SignatureClaim};
use crate::ledger::{Ledger, PbftRequestError};
use crate::message::PbftMessage;
use crate::output::PbftOutput;
use crate::request::SignedRequest;

#[derive(Debug, Default)]
pub(crate) struct RequestQueue {
    /// Requests whose signatures are checked together at the next flush.
    unverified: Vec<(SignedRequest, RequestSource)>,
    /// Verified requests, keyed by arrival number.
    queue: BTreeMap<u64, QueuedRequest>,
    /// The arrival number of each session's only request.
    sessions: BTreeMap<(PublicKey, u64), u64>,
    /// The count and total size of each key's requests.
    usage: BTreeMap<PublicKey, (usize, usize)>,
    /// The arrival numbers of requests not yet proposed in this view.
    unproposed: BTreeSet<u64>,
    last_arrival_number: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum RequestSource {
    /// From its client, which sends it to the other members too.
    Client,
    /// From this member's own front. No other member has the request.
    Local,
    Peer,
}

#[derive(Debug)]
struct QueuedRequest {
    request: SignedRequest,
    arrived_at: Time,
    /// The time of the last relay, initially the arrival time.
    relayed_at: Time,
}

impl RequestQueue {
    pub(crate) fn len(&self) -> usize {
        self.queue.len()
    }

    /// Returns the arrival time of the oldest request.
    pub(crate) fn oldest_arrival(&self) -> Option<Time> {
        self.queue.values().next().map(|queued| queued.arrived_at)
    }

    /// Returns the oldest request that the primary has yet to propose.
    pub(crate) fn first_unproposed(&self) -> Option<&SignedRequest> {
        self.unproposed.first().map(|arrival| &self.queue[arrival].request)
    }

    /// Returns whether this exact request is queued, which implies that its signature is valid.
    pub(crate) fn contains(&self, request: &SignedRequest) -> bool {
        self.queued_for_session(request).is_some_and(|queued| {
            queued.digest() == request.digest() && queued.signature() == request.signature()
        })
    }

    pub(crate) fn digest_of(&self, client: PublicKey, session: u64) -> Option<Hash> {
        self.sessions.get(&(client, session)).map(|arrival| self.queue[arrival].request.digest())
    }

    pub(crate) fn on_request(&mut self, request: SignedRequest, source: RequestSource) {
        self.unverified.push((request, source));
    }

    /// Validates newly arrived requests and queues the valid ones.
    pub(crate) fn check_arrivals(&mut self, context: &mut PbftContext, ledger: &Ledger) {
        let mut arrivals = mem::take(&mut self.unverified);
        arrivals.retain(|(request, source)| {
            let reason = rejection_reason(context, ledger, request);
            reason.inspect(|reason| reject(context, request, *source, *reason));
            reason.is_none() && !self.contains(request)
        });
        let cluster = context.committee().cluster;
        let claims: Vec<SignatureClaim> =
            arrivals.iter().map(|(request, _)| request.claim(cluster)).collect();
        let are_all_signed = claims.is_empty() || context.verifier().verify_all(&claims);
        for ((request, source), claim) in arrivals.into_iter().zip(claims) {
            if !are_all_signed && !context.verifier().verify(&claim) {
                reject(context, &request, source, PbftRequestError::InvalidSignature);
            } else if let Err(reason) = self.insert(context, &request) {
                reject(context, &request, source, reason);
            } else if source == RequestSource::Local {
                context.broadcast(&PbftMessage::Request(request));
            }
        }
    }

    /// Builds the primary's next batch from the oldest requests that fit.
    pub(crate) fn next_batch(&self, context: &PbftContext) -> RequestBatch {
        let mut bytes = 0;
        let requests = self.unproposed.iter().map(|arrival| &self.queue[arrival].request);
        let fitting = requests.take_while(|request| {
            bytes += request.size();
            bytes <= context.options.batch_bytes_max
        });
        RequestBatch::new(context.wall_time(), fitting.cloned().collect())
    }

    /// Marks the requests of a verified pre-prepare as proposed. Unknown ones are queued, so that
    /// the timeout applies to them too.
    pub(crate) fn on_proposed(
        &mut self,
        context: &PbftContext,
        ledger: &Ledger,
        batch: &RequestBatch,
    ) {
        for request in batch.requests() {
            if rejection_reason(context, ledger, request).is_none()
                && self.insert(context, request).is_ok()
                && let Some(arrival) = self.sessions.get(&session_of(request))
            {
                self.unproposed.remove(arrival);
            }
        }
    }

    /// Marks all requests as unproposed, since the previous primary's proposals may have been
    /// dropped.
    pub(crate) fn on_new_view(&mut self) {
        self.unproposed = self.queue.keys().copied().collect();
    }

    pub(crate) fn on_executed(&mut self, batch: &RequestBatch) {
        for request in batch.requests() {
            if self
                .queued_for_session(request)
                .is_some_and(|queued| queued.timestamp() <= request.timestamp())
            {
                self.remove(request);
            }
        }
    }

    /// Drops the requests that can no longer be ordered.
    pub(crate) fn drop_invalid(&mut self, context: &PbftContext, ledger: &Ledger) {
        let requests = self.queue.values().map(|queued| &queued.request);
        let rejected =
            requests.filter(|request| rejection_reason(context, ledger, request).is_some());
        for request in rejected.cloned().collect::<Vec<_>>() {
            self.remove(&request);
        }
    }

    /// Relays overdue requests to all members, since f + 1 of them must time out before the primary
    /// is replaced.
    pub(crate) fn relay_overdue(&mut self, context: &mut PbftContext) {
        let mut bytes = 0;
        for queued in self.queue.values_mut() {
            let waited = context.now.since(queued.relayed_at);
            // Back off with the request's age, to avoid adding load to an overloaded cluster.
            if waited
                >= context.options.resend_after().max(queued.relayed_at.since(queued.arrived_at))
            {
                queued.relayed_at = context.now;
                context.broadcast(&PbftMessage::Request(queued.request.clone()));
                bytes += queued.request.size();
            }
            if bytes >= context.options.batch_bytes_max {
                break;
            }
        }
    }

    /// Queues a request. It replaces an older request of the same session, which the client has
    /// abandoned or already has a result for.
    fn insert(
        &mut self,
        context: &PbftContext,
        request: &SignedRequest,
    ) -> Result<(), PbftRequestError> {
        match self.queued_for_session(request) {
            Some(queued) if queued.digest() == request.digest() => return Ok(()),
            Some(queued) if queued.timestamp() >= request.timestamp() => {
                return Err(PbftRequestError::Stale);
            }
            Some(_) => self.remove(request),
            None => {}
        }
        let (count, bytes) = self.usage.entry(request.client()).or_default();
        if *count >= context.options.sessions_max || *bytes >= context.options.pending_bytes_max {
            return Err(PbftRequestError::Busy);
        }
        (*count, *bytes) = (*count + 1, *bytes + request.size());
        self.last_arrival_number += 1;
        let queued = QueuedRequest {
            request: request.clone(),
            arrived_at: context.now,
            relayed_at: context.now,
        };
        self.queue.insert(self.last_arrival_number, queued);
        self.sessions.insert(session_of(request), self.last_arrival_number);
        self.unproposed.insert(self.last_arrival_number);
        Ok(())
    }

    /// Removes the queued request of `request`'s session.
    fn remove(&mut self, request: &SignedRequest) {
        let arrival =
            self.sessions.remove(&session_of(request)).expect("the session has a request");
        let queued = self.queue.remove(&arrival).expect("a session's request is queued");
        self.unproposed.remove(&arrival);
        let (count, bytes) =
            self.usage.get_mut(&request.client()).expect("the key has a usage entry");
        (*count, *bytes) = (*count - 1, *bytes - queued.request.size());
    }

    fn queued_for_session(&self, request: &SignedRequest) -> Option<&SignedRequest> {
        self.sessions.get(&session_of(request)).map(|arrival| &self.queue[arrival].request)
    }
}

fn session_of(request: &SignedRequest) -> (PublicKey, u64) {
    (request.client(), request.session())
}

/// Validates everything but the signature. The timestamp limit is half of the ledger's, so that a
/// queued request is still admitted when it is executed.
fn rejection_reason(
    context: &PbftContext,
    ledger: &Ledger,
    request: &SignedRequest,
) -> Option<PbftRequestError> {
    let (wall, timestamp) = (context.wall_time(), request.timestamp());
    if context.committee().roster.access(request.client()).is_none() {
        Some(PbftRequestError::UnknownKey)
    } else if request.size() > context.options.batch_bytes_max {
        Some(PbftRequestError::TooLarge)
    } else if wall.since(timestamp).max(timestamp.since(wall))
        > context.options.request_lifetime / 2
    {
        Some(PbftRequestError::ClockSkew)
    } else {
        (!ledger.is_new(request)).then_some(PbftRequestError::Stale)
    }
}

fn reject(
    context: &mut PbftContext,
    request: &SignedRequest,
    source: RequestSource,
    reason: PbftRequestError,
) {
    if source != RequestSource::Peer {
        context.outputs.push(PbftOutput::Rejected { request: request.clone(), reason });
    }
}

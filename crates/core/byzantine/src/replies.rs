//! Tracks clients that wait for this member's signed reply, and caches replies for retries.
//!
//! A client's request often reaches a member that has already executed it from the primary's
//! proposal. So each session's last reply is cached for a while (PBFT §4.1). Unlike in the paper,
//! replies are not part of the replicated state: a client needs only f + 1 of them.

use alloc::collections::{BTreeMap, VecDeque};
use alloc::vec::Vec;

use synod_machine::RequestToken;
use synod_pbft::{Hash, PbftRequestError, PublicKey, Signature, SignedReply, SignedRequest};

use crate::output::PbftReplicaOutput;

/// The memory used by a cached reply, excluding its result and path.
const REPLY_OVERHEAD_BYTES: usize = 384;

type ClientSessionKey = (PublicKey, u64);

#[derive(Debug, Default)]
pub(crate) struct ReplyCache {
    /// Waiters by request digest. One digest can have several signatures, since an attacker can
    /// send a copy of a request with an invalid one.
    waiters: BTreeMap<Hash, Vec<ReplyWaiter>>,
    cached: BTreeMap<ClientSessionKey, SignedReply>,
    /// The session, request digest and size of each cached reply, oldest first. Includes replies
    /// that have since been replaced.
    eviction_queue: VecDeque<(ClientSessionKey, Hash, usize)>,
    bytes: usize,
}

#[derive(Debug)]
struct ReplyWaiter {
    token: RequestToken,
    session: ClientSessionKey,
    signature: Signature,
}

impl ReplyCache {
    /// Replies from the cache or registers a waiter. Returns whether the request still has to be
    /// ordered.
    pub(crate) fn on_request(
        &mut self,
        token: RequestToken,
        request: &SignedRequest,
        outputs: &mut Vec<PbftReplicaOutput>,
    ) -> bool {
        let cached = self.cached.get(&session(request));
        if let Some(reply) = cached.filter(|reply| reply.request == request.digest()) {
            outputs.push(PbftReplicaOutput::Signed { token, result: Some(Ok(reply.clone())) });
            return false;
        }
        let waiter =
            ReplyWaiter { token, session: session(request), signature: request.signature() };
        self.waiters.entry(request.digest()).or_default().push(waiter);
        true
    }

    pub(crate) fn on_executed(
        &mut self,
        request: &SignedRequest,
        reply: SignedReply,
        bytes_max: usize,
        outputs: &mut Vec<PbftReplicaOutput>,
    ) {
        for ReplyWaiter { token, .. } in self.waiters.remove(&reply.request).unwrap_or_default() {
            outputs.push(PbftReplicaOutput::Signed { token, result: Some(Ok(reply.clone())) });
        }
        let bytes = reply.result.len() + size_of_val(&reply.path[..]) + REPLY_OVERHEAD_BYTES;
        self.eviction_queue.push_back((session(request), reply.request, bytes));
        self.bytes += bytes;
        self.cached.insert(session(request), reply);
        while self.bytes > bytes_max
            && let Some((session, request, bytes)) = self.eviction_queue.pop_front()
        {
            self.bytes -= bytes;
            if self.cached.get(&session).is_some_and(|reply| reply.request == request) {
                self.cached.remove(&session);
            }
        }
    }

    pub(crate) fn on_rejected(
        &mut self,
        request: &SignedRequest,
        reason: PbftRequestError,
        outputs: &mut Vec<PbftReplicaOutput>,
    ) {
        let Some(waiting) = self.waiters.get_mut(&request.digest()) else { return };
        for ReplyWaiter { token, .. } in
            waiting.extract_if(.., |waiting| waiting.signature == request.signature())
        {
            outputs.push(PbftReplicaOutput::Signed { token, result: Some(Err(reason)) });
        }
        if waiting.is_empty() {
            self.waiters.remove(&request.digest());
        }
    }

    /// Fails the waiters of requests that are no longer pending, so that the protocol's limits also
    /// bound the waiters.
    pub(crate) fn fail_dropped(
        &mut self,
        is_pending: impl Fn(ClientSessionKey, Hash) -> bool,
        outputs: &mut Vec<PbftReplicaOutput>,
    ) {
        self.waiters.retain(|digest, waiting| {
            let dropped = waiting.extract_if(.., |waiting| !is_pending(waiting.session, *digest));
            outputs.extend(
                dropped.map(|it| PbftReplicaOutput::Signed { token: it.token, result: None }),
            );
            !waiting.is_empty()
        });
    }
}

fn session(request: &SignedRequest) -> ClientSessionKey {
    (request.client(), request.session())
}

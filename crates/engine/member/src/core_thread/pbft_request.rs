//! Core messages that only a PBFT member handles.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use synod_base::MemberId;
use synod_pbft::{
    EpochChain, PbftMessage, PbftOverview, PbftRequestError, SignedReply, SignedRequest,
};
use synod_store::MemberStatus;

use crate::core_thread::mailbox::{RequestPermit, Responder};

#[derive(Debug)]
pub(crate) enum PbftCoreMessage {
    /// A client's signed request.
    Order(SignedRequest, Responder<Result<SignedReply, PbftRequestError>>, RequestPermit),
    Overview(Responder<(PbftOverview, EpochChain)>, RequestPermit),
    /// Messages from a peer, in order.
    Receive(MemberId, Vec<PbftMessage>, PeerQuotaPermit),
    Status(Responder<MemberStatus>, RequestPermit),
}

/// Counts bytes toward one peer's queue limit until it is dropped.
#[derive(Debug)]
pub(crate) struct PeerQuotaPermit {
    queued_bytes: Arc<AtomicUsize>,
    bytes: usize,
}

impl PeerQuotaPermit {
    /// The limit is per peer, so that a Byzantine member cannot starve the others.
    const BYTES_MAX: usize = 32 << 20;

    /// Reserves `bytes` of a peer's quota. Returns `None` if the quota is used up.
    pub(crate) fn reserve(queued_bytes: &Arc<AtomicUsize>, bytes: usize) -> Option<Self> {
        let permit = Self { queued_bytes: Arc::clone(queued_bytes), bytes };
        (queued_bytes.fetch_add(bytes, Ordering::Relaxed) < Self::BYTES_MAX).then_some(permit)
    }
}

impl Drop for PeerQuotaPermit {
    fn drop(&mut self) {
        self.queued_bytes.fetch_sub(self.bytes, Ordering::Relaxed);
    }
}

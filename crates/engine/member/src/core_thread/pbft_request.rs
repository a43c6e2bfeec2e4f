//! What only a PBFT member's core is told or asked.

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
    /// Messages of another member, in order.
    Receive(MemberId, Vec<PbftMessage>, PeerQuotaPermit),
    Status(Responder<MemberStatus>, RequestPermit),
}

/// Bytes of one member that wait for the core. Dropping it makes room for more.
#[derive(Debug)]
pub(crate) struct PeerQuotaPermit {
    queued: Arc<AtomicUsize>,
    bytes: usize,
}

impl PeerQuotaPermit {
    /// Each member has its own bound, so that a liar cannot crowd the others out.
    const BYTES_MAX: usize = 32 << 20;

    /// Room for so many more bytes, unless too many wait.
    pub(crate) fn reserve(queued: &Arc<AtomicUsize>, bytes: usize) -> Option<Self> {
        let permit = Self { queued: Arc::clone(queued), bytes };
        (queued.fetch_add(bytes, Ordering::Relaxed) < Self::BYTES_MAX).then_some(permit)
    }
}

impl Drop for PeerQuotaPermit {
    fn drop(&mut self) {
        self.queued.fetch_sub(self.bytes, Ordering::Relaxed);
    }
}

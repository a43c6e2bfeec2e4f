//! What only a PBFT member's core is told or asked.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use synod_base::MemberId;
use synod_pbft::{
    EpochChain, PbftMessage, PbftOverview, PbftRequestError, SignedReply, SignedRequest,
};
use synod_store::MemberStatus;

use crate::core_thread::mailbox::{Answer, Place};

#[derive(Debug)]
pub(crate) enum ToParty {
    /// A client's signed request.
    Order(SignedRequest, Answer<Result<SignedReply, PbftRequestError>>, Place),
    Overview(Answer<(PbftOverview, EpochChain)>, Place),
    /// Messages of another member, in order.
    Receive(MemberId, Vec<PbftMessage>, Share),
    Status(Answer<MemberStatus>, Place),
}

/// Bytes of one member that wait for the core. Dropping it makes room for more.
#[derive(Debug)]
pub(crate) struct Share {
    waiting: Arc<AtomicUsize>,
    bytes: usize,
}

impl Share {
    /// Each member has its own bound, so that a liar cannot crowd the others out.
    const BYTES_MAX: usize = 32 << 20;

    /// Room for so many more bytes, unless too many wait.
    pub(crate) fn reserve(waiting: &Arc<AtomicUsize>, bytes: usize) -> Option<Self> {
        let share = Self { waiting: Arc::clone(waiting), bytes };
        (waiting.fetch_add(bytes, Ordering::Relaxed) < Self::BYTES_MAX).then_some(share)
    }
}

impl Drop for Share {
    fn drop(&mut self) {
        self.waiting.fetch_sub(self.bytes, Ordering::Relaxed);
    }
}

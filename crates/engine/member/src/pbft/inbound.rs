//! Routes a PBFT member's inbound peer traffic, all of which is untrusted.

use std::collections::BTreeMap;
use std::sync::atomic::AtomicUsize;
use std::sync::{Arc, Mutex, PoisonError};

use synod_base::{MemberId, decode_all};
use synod_net::{MessageBatch, PeerHandler, PeerRequest};

use crate::core_thread::mailbox::{CoreMessage, Mailbox};
use crate::core_thread::pbft_request::{PbftCoreMessage, PeerQuotaPermit};

/// The transport's handler. It runs on the transport's only thread, so it must not block.
pub(super) struct PbftPeerHandler {
    mailbox: Mailbox,
    /// The size of each peer's messages in the core's queue.
    queued_bytes: Mutex<BTreeMap<MemberId, Arc<AtomicUsize>>>,
}

impl PbftPeerHandler {
    pub(super) fn new(mailbox: Mailbox) -> Self {
        Self { mailbox, queued_bytes: Mutex::default() }
    }

    fn reserve(&self, from: MemberId, bytes: usize) -> Option<PeerQuotaPermit> {
        let mut queued = self.queued_bytes.lock().unwrap_or_else(PoisonError::into_inner);
        PeerQuotaPermit::reserve(queued.entry(from).or_default(), bytes)
    }
}

impl PeerHandler for PbftPeerHandler {
    fn on_messages(&self, from: MemberId, received: MessageBatch<'_>) {
        let bytes = received.clone().map(|(_, payload)| payload.len()).sum();
        let Some(permit) = self.reserve(from, bytes) else {
            return tracing::debug!(peer = %from, bytes, "inbound queue is full; dropping messages");
        };
        // Debug level, so that a Byzantine peer cannot flood the log.
        let on_error =
            |error: &_| tracing::debug!(peer = %from, %error, "failed to decode a peer message");
        let messages =
            received.filter_map(|(_, payload)| decode_all(payload).inspect_err(on_error).ok());
        let receive = PbftCoreMessage::Receive(from, messages.collect(), permit);
        self.mailbox.send_inline(CoreMessage::Pbft(receive));
    }

    /// Declines the request by dropping it. PBFT members use no RPCs outside the protocol.
    fn on_request(&self, _request: PeerRequest) {}
}

//! Routes a Raft member's inbound peer traffic.

use std::sync::{Arc, OnceLock};

use synod_base::{GroupId, MemberId, decode_all};
use synod_net::{MessageBatch, PeerHandler, PeerRequest};
use synod_task::TaskKind;

use crate::core_thread::mailbox::{CoreMessage, Mailbox};
use crate::rpc::RpcHandler;

/// Handles one RPC. If the member stops first, the request is declined.
const RPC_TASK: TaskKind = TaskKind::transient("answer");

/// Checks whether this member is excluded. A lost check is harmless, because peers repeat their
/// reports.
const EXCLUSION_CHECK_TASK: TaskKind = TaskKind::transient("doubt");

/// The transport's handler. It runs on the transport's only thread, so it must not block.
pub(crate) struct RaftPeerHandler {
    mailbox: Mailbox,
    group: GroupId,
    /// Set once the transport is bound, because the RPC handler itself needs the transport.
    rpc: Arc<OnceLock<RpcHandler>>,
}

impl RaftPeerHandler {
    pub(crate) fn new(mailbox: Mailbox, group: GroupId, rpc: Arc<OnceLock<RpcHandler>>) -> Self {
        Self { mailbox, group, rpc }
    }
}

impl PeerHandler for RaftPeerHandler {
    /// Queues the messages together, so that one step processes them all.
    fn on_messages(&self, from: MemberId, received: MessageBatch<'_>) {
        let mut bytes = 0;
        let mut messages = Vec::with_capacity(received.len());
        for (_, payload) in received.filter(|(group, _)| *group == self.group) {
            bytes += payload.len();
            match decode_all(payload) {
                Ok(message) => messages.push(message),
                Err(error) => {
                    tracing::warn!(peer = %from, %error, "failed to decode a peer message");
                }
            }
        }
        match self.mailbox.reserve_peer_bytes(bytes) {
            Some(permit) => self.mailbox.send_inline(CoreMessage::Receive(from, messages, permit)),
            None => {
                tracing::debug!(peer = %from, bytes, "inbound queue is full; dropping messages");
            }
        }
    }

    fn on_request(&self, request: PeerRequest) {
        // During startup, dropping the request declines it.
        let Some(rpc) = self.rpc.get().cloned() else { return };
        let tasks = rpc.leader.tasks.clone();
        tasks.spawn(RPC_TASK, async move { rpc.handle(request).await });
    }

    fn on_rejected(&self, reason: String) {
        self.mailbox.send_to_core_thread(CoreMessage::Excluded(reason));
    }

    fn on_exclusion_report(&self) {
        let Some(rpc) = self.rpc.get().cloned() else { return };
        let tasks = rpc.leader.tasks.clone();
        tasks.spawn(EXCLUSION_CHECK_TASK, async move { rpc.check_exclusion().await });
    }
}

//! What other members send to this one.

use std::sync::{Arc, OnceLock};

use synod_base::{GroupId, MemberId, decode_all};
use synod_net::{MessageBatch, PeerHandler, PeerRequest};
use synod_task::TaskKind;

use crate::core_thread::mailbox::{CoreMessage, Mailbox};
use crate::rpc::RpcHandler;

/// Answers a question. It ends with the member, and the asker hears that there is no answer.
const RPC_TASK: TaskKind = TaskKind::transient("answer");

/// Finds out whether this member is one still. Whoever doubts it says so again.
const EXCLUSION_CHECK_TASK: TaskKind = TaskKind::transient("doubt");

/// Takes what the transport brings. It runs on the transport's only thread and never waits.
pub(crate) struct RaftPeerHandler {
    mailbox: Mailbox,
    group: GroupId,
    /// Set as soon as the transport is there, through which it asks others in turn.
    rpc: Arc<OnceLock<RpcHandler>>,
}

impl RaftPeerHandler {
    pub(crate) fn new(mailbox: Mailbox, group: GroupId, rpc: Arc<OnceLock<RpcHandler>>) -> Self {
        Self { mailbox, group, rpc }
    }
}

impl PeerHandler for RaftPeerHandler {
    /// What came together is seen to in one turn.
    fn on_messages(&self, from: MemberId, received: MessageBatch<'_>) {
        let mut bytes = 0;
        let mut messages = Vec::with_capacity(received.len());
        for (_, payload) in received.filter(|(group, _)| *group == self.group) {
            bytes += payload.len();
            match decode_all(payload) {
                Ok(message) => messages.push(message),
                Err(error) => tracing::warn!(peer = %from, %error, "a message can't be read"),
            }
        }
        match self.mailbox.reserve_peer_bytes(bytes) {
            Some(permit) => self.mailbox.send_inline(CoreMessage::Receive(from, messages, permit)),
            None => tracing::debug!(peer = %from, bytes, "too much waits; messages are dropped"),
        }
    }

    fn on_request(&self, request: PeerRequest) {
        // Before it is set nothing can be answered: dropped, the question says so.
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

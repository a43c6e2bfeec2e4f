//! What other members send to this one.

use std::sync::{Arc, OnceLock};

use synod_base::{GroupId, MemberId, decode_all};
use synod_net::{Handler, Messages, Question};
use synod_task::TaskKind;

use crate::core_thread::mailbox::{Mailbox, Message};
use crate::desk::Desk;

/// Answers a question. It ends with the member, and the asker hears that there is no answer.
const ANSWER: TaskKind = TaskKind::errand("answer");

/// Finds out whether this member is one still. Whoever doubts it says so again.
const DOUBT: TaskKind = TaskKind::errand("doubt");

/// Takes what the transport brings. It runs on the transport's only thread and never waits.
pub(crate) struct Inbound {
    mailbox: Mailbox,
    group: GroupId,
    /// Set as soon as the transport is there, through which it asks others in turn.
    desk: Arc<OnceLock<Desk>>,
}

impl Inbound {
    pub(crate) fn new(mailbox: Mailbox, group: GroupId, desk: Arc<OnceLock<Desk>>) -> Self {
        Self { mailbox, group, desk }
    }
}

impl Handler for Inbound {
    /// What came together is seen to in one turn.
    fn on_messages(&self, from: MemberId, received: Messages<'_>) {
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
            Some(load) => self.mailbox.send_and_work_here(Message::Receive(from, messages, load)),
            None => tracing::debug!(peer = %from, bytes, "too much waits; messages are dropped"),
        }
    }

    fn on_question(&self, question: Question) {
        // Before it is set nothing can be answered: dropped, the question says so.
        let Some(desk) = self.desk.get().cloned() else { return };
        let tasks = desk.leader.tasks.clone();
        tasks.spawn(ANSWER, async move { desk.answer(question).await });
    }

    fn on_refused(&self, reason: String) {
        self.mailbox.send_to_core_thread(Message::Expelled(reason));
    }

    fn on_doubt(&self) {
        let Some(desk) = self.desk.get().cloned() else { return };
        let tasks = desk.leader.tasks.clone();
        tasks.spawn(DOUBT, async move { desk.doubt().await });
    }
}

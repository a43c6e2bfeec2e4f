//! What other members send to this one. Any of it may be a lie, or noise.

use std::collections::BTreeMap;
use std::sync::atomic::AtomicUsize;
use std::sync::{Arc, Mutex, PoisonError};

use synod_base::{MemberId, decode_all};
use synod_net::{Handler, Messages, Question};

use crate::core_thread::mailbox::{Mailbox, Message};
use crate::core_thread::pbft_request::{Share, ToParty};

/// Takes what the transport brings. It runs on the transport's only thread and never waits.
pub(super) struct Inbound {
    mailbox: Mailbox,
    /// The bytes of each member that wait for the core.
    waiting: Mutex<BTreeMap<MemberId, Arc<AtomicUsize>>>,
}

impl Inbound {
    pub(super) fn new(mailbox: Mailbox) -> Self {
        Self { mailbox, waiting: Mutex::default() }
    }

    fn reserve(&self, from: MemberId, bytes: usize) -> Option<Share> {
        let mut waiting = self.waiting.lock().unwrap_or_else(PoisonError::into_inner);
        Share::reserve(waiting.entry(from).or_default(), bytes)
    }
}

impl Handler for Inbound {
    fn on_messages(&self, from: MemberId, received: Messages<'_>) {
        let bytes = received.clone().map(|(_, payload)| payload.len()).sum();
        let Some(share) = self.reserve(from, bytes) else {
            return tracing::debug!(peer = %from, bytes, "too much waits; messages are dropped");
        };
        // A warning for each would let a liar fill the log.
        let unreadable =
            |error: &_| tracing::debug!(peer = %from, %error, "a message can't be read");
        let messages = received.filter_map(|(_, it)| decode_all(it).inspect_err(unreadable).ok());
        let receive = ToParty::Receive(from, messages.collect(), share);
        self.mailbox.send_and_work_here(Message::Party(receive));
    }

    /// Members ask each other nothing outside the protocol. Dropped, the question says so.
    fn on_question(&self, _question: Question) {}
}

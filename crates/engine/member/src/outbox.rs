//! Outgoing Raft messages.

use std::collections::BTreeMap;

use synod_base::{GroupId, MemberId, Ticket};
use synod_net::{PeerFrame, TransportHandle};
use synod_replica::RaftMessage;

/// Sends messages to peers, and holds back those that depend on a pending log write.
pub(crate) struct RaftOutbox {
    /// `None` for a member without a peer transport.
    peers: Option<TransportHandle>,
    group: GroupId,
    /// Batches of the log up to this one are durable.
    durable_ticket: Ticket,
    held_messages: BTreeMap<Ticket, Vec<(MemberId, PeerFrame)>>,
}

impl RaftOutbox {
    pub(crate) fn new(peers: Option<TransportHandle>, group: GroupId) -> Self {
        Self { peers, group, durable_ticket: Ticket::ZERO, held_messages: BTreeMap::new() }
    }

    /// Sends a message once the log batch with the ticket (write id) `after` is durable, or at once
    /// if `after` is `None`.
    pub(crate) fn send(&mut self, to: MemberId, message: &RaftMessage, after: Option<Ticket>) {
        let Some(peers) = &self.peers else { return };
        let frame = PeerFrame::from_value(message);
        match after.filter(|ticket| *ticket > self.durable_ticket) {
            Some(ticket) => self.held_messages.entry(ticket).or_default().push((to, frame)),
            // The protocol tolerates lost messages, and the transport reports drops.
            None => drop(peers.send(to, self.group, frame)),
        }
    }

    /// Returns whether any log batch has become durable since startup.
    pub(crate) fn is_synced(&self) -> bool {
        self.durable_ticket > Ticket::ZERO
    }

    /// Sends the messages that waited for log batches up to `ticket`.
    pub(crate) fn on_durable(&mut self, ticket: Ticket) {
        self.durable_ticket = self.durable_ticket.max(ticket);
        let Some(peers) = &self.peers else { return };
        while let Some(first) =
            self.held_messages.first_entry().filter(|held| *held.key() <= self.durable_ticket)
        {
            for (to, frame) in first.remove() {
                peers.send(to, self.group, frame);
            }
        }
    }
}

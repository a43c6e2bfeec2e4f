//! Making traces by hand.

use std::collections::BTreeMap;

use synod_base::Time;
use synod_record::{EventId, MessageKey, NodeId, Trace, TraceEvent, What};

/// A trace in the making. Times are in microseconds.
#[derive(Debug, Default)]
pub(crate) struct TraceBuilder {
    pub(crate) trace: Trace,
    sent: BTreeMap<(NodeId, NodeId), u64>,
}

impl TraceBuilder {
    /// Members `n1` and so on, and clients `c0` and so on.
    pub(crate) fn new(members: u32, clients: u32) -> Self {
        let members = (1..=members).map(|member| (member, format!("n{member}")));
        let clients = (0..clients).map(|client| (1000 + client, format!("c{client}")));
        let nodes = members.chain(clients).collect();
        Self { trace: Trace { nodes, ..Trace::default() }, ..Self::default() }
    }

    fn push(&mut self, at: u64, node: NodeId, cause: Option<EventId>, kind: What) -> EventId {
        let id = EventId(u32::try_from(self.trace.events.len()).expect("a short tale"));
        let at = Time::from_nanos(at * 1_000);
        self.trace.events.push(TraceEvent { at, node, cause, what: kind });
        id
    }

    pub(crate) fn timer(&mut self, at: u64, node: NodeId, label: &str) -> EventId {
        self.push(at, node, None, What::Timer { label: label.to_owned() })
    }

    pub(crate) fn state(&mut self, at: u64, node: NodeId, cause: EventId, label: &str) -> EventId {
        self.push(at, node, Some(cause), What::State { label: label.to_owned() })
    }

    pub(crate) fn disk(&mut self, at: u64, node: NodeId, cause: EventId, label: &str) -> EventId {
        self.push(at, node, Some(cause), What::Disk { label: label.to_owned() })
    }

    pub(crate) fn fault(&mut self, at: u64, node: NodeId, label: &str) -> EventId {
        self.push(at, node, None, What::Fault { label: label.to_owned() })
    }

    pub(crate) fn invoked(&mut self, at: u64, node: NodeId, label: &str) -> EventId {
        self.push(at, node, None, What::Invoked { label: label.to_owned() })
    }

    pub(crate) fn returned(&mut self, at: u64, node: NodeId, cause: EventId, label: &str) {
        self.push(at, node, Some(cause), What::Returned { label: label.to_owned() });
    }

    pub(crate) fn violation(&mut self, at: u64, node: NodeId, cause: EventId, label: &str) {
        self.push(at, node, Some(cause), What::Violation { label: label.to_owned() });
    }

    pub(crate) fn violation_without_cause(&mut self, at: u64, node: NodeId, label: &str) {
        self.push(at, node, None, What::Violation { label: label.to_owned() });
    }

    /// A message leaves.
    pub(crate) fn send(
        &mut self,
        at: u64,
        cause: EventId,
        (from, to): (NodeId, NodeId),
        label: &str,
    ) -> EventId {
        let number = self.sent.entry((from, to)).or_default();
        *number += 1;
        let message = MessageKey { from, to, number: *number };
        let kind = What::Sent { to, message, label: label.to_owned() };
        self.push(at, from, Some(cause), kind)
    }

    fn sent(&self, sent: EventId) -> (NodeId, MessageKey, String) {
        match &self.trace.events[sent.0 as usize].what {
            What::Sent { to, message, label } => (*to, *message, label.clone()),
            other => panic!("{other:?} is no sending"),
        }
    }

    pub(crate) fn deliver(&mut self, at: u64, sent: EventId) -> EventId {
        let (to, message, label) = self.sent(sent);
        self.push(at, to, Some(sent), What::Delivered { message, label })
    }

    /// It does not.
    pub(crate) fn lose(&mut self, at: u64, sent: EventId, reason: &'static str) {
        let (to, message, label) = self.sent(sent);
        self.push(at, to, Some(sent), What::Dropped { message, label, why: reason });
    }
}

//! Builds traces for tests.

use std::collections::BTreeMap;

use synod_base::Time;
use synod_record::{EventId, MessageKey, NodeId, Trace, TraceEvent, TraceEventKind};

/// Appends events to a trace. Times are in microseconds.
#[derive(Debug, Default)]
pub(crate) struct TraceBuilder {
    pub(crate) trace: Trace,
    send_counts: BTreeMap<(NodeId, NodeId), u64>,
}

impl TraceBuilder {
    /// Creates a trace with members `n1`, `n2`, … and clients `c0`, `c1`, ….
    pub(crate) fn new(members: u32, clients: u32) -> Self {
        let members = (1..=members).map(|member| (member, format!("n{member}")));
        let clients = (0..clients).map(|client| (1000 + client, format!("c{client}")));
        let nodes = members.chain(clients).collect();
        Self { trace: Trace { nodes, ..Trace::default() }, ..Self::default() }
    }

    fn push(
        &mut self,
        at: u64,
        node: NodeId,
        cause: Option<EventId>,
        kind: TraceEventKind,
    ) -> EventId {
        let id = EventId(u32::try_from(self.trace.events.len()).expect("event count fits in u32"));
        let at = Time::from_nanos(at * 1_000);
        self.trace.events.push(TraceEvent { at, node, cause, kind });
        id
    }

    pub(crate) fn timer(&mut self, at: u64, node: NodeId, label: &str) -> EventId {
        self.push(at, node, None, TraceEventKind::Timer { label: label.to_owned() })
    }

    pub(crate) fn state(&mut self, at: u64, node: NodeId, cause: EventId, label: &str) -> EventId {
        self.push(at, node, Some(cause), TraceEventKind::State { label: label.to_owned() })
    }

    pub(crate) fn disk(&mut self, at: u64, node: NodeId, cause: EventId, label: &str) -> EventId {
        self.push(at, node, Some(cause), TraceEventKind::Disk { label: label.to_owned() })
    }

    pub(crate) fn fault(&mut self, at: u64, node: NodeId, label: &str) -> EventId {
        self.push(at, node, None, TraceEventKind::Fault { label: label.to_owned() })
    }

    pub(crate) fn invoked(&mut self, at: u64, node: NodeId, label: &str) -> EventId {
        self.push(at, node, None, TraceEventKind::Invoked { label: label.to_owned() })
    }

    pub(crate) fn returned(&mut self, at: u64, node: NodeId, cause: EventId, label: &str) {
        self.push(at, node, Some(cause), TraceEventKind::Returned { label: label.to_owned() });
    }

    pub(crate) fn violation(&mut self, at: u64, node: NodeId, cause: EventId, label: &str) {
        self.push(at, node, Some(cause), TraceEventKind::Violation { label: label.to_owned() });
    }

    pub(crate) fn violation_without_cause(&mut self, at: u64, node: NodeId, label: &str) {
        self.push(at, node, None, TraceEventKind::Violation { label: label.to_owned() });
    }

    pub(crate) fn send(
        &mut self,
        at: u64,
        cause: EventId,
        (from, to): (NodeId, NodeId),
        label: &str,
    ) -> EventId {
        let number = self.send_counts.entry((from, to)).or_default();
        *number += 1;
        let message = MessageKey { from, to, number: *number };
        let kind = TraceEventKind::Sent { to, message, label: label.to_owned() };
        self.push(at, from, Some(cause), kind)
    }

    fn sent_message(&self, sent: EventId) -> (NodeId, MessageKey, String) {
        match &self.trace.events[sent.0 as usize].kind {
            TraceEventKind::Sent { to, message, label } => (*to, *message, label.clone()),
            other => panic!("{other:?} is not a send event"),
        }
    }

    pub(crate) fn deliver(&mut self, at: u64, sent: EventId) -> EventId {
        let (to, message, label) = self.sent_message(sent);
        self.push(at, to, Some(sent), TraceEventKind::Delivered { message, label })
    }

    pub(crate) fn lose(&mut self, at: u64, sent: EventId, reason: &'static str) {
        let (to, message, label) = self.sent_message(sent);
        self.push(at, to, Some(sent), TraceEventKind::Dropped { message, label, reason });
    }
}

//! Traces: the story of a run, for people. Recorded only when someone will look.

use synod_base::Time;

use crate::{MessageKey, NodeId};

/// One event of a trace, by its place in it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct EventId(pub u32);

/// The story of a run.
#[derive(Clone, Debug, Default)]
pub struct Trace {
    /// Columns in order: number and name.
    pub nodes: Vec<(NodeId, String)>,
    /// What happened, in order.
    pub events: Vec<TraceEvent>,
}

#[derive(Clone, Debug)]
pub struct TraceEvent {
    /// When, in true time.
    pub at: Time,
    /// Where: the receiver for a delivery, the sender for a message sent.
    pub node: NodeId,
    /// What brought it about: the step it happened in, the message that was delivered, the write
    /// that became durable.
    pub cause: Option<EventId>,
    pub kind: TraceEventKind,
}

/// What happened. Labels are short: `vote t4?`, `append 7..9`, `put k3=#12`.
#[derive(Clone, Debug)]
pub enum TraceEventKind {
    /// A message arrived. The cause is its sending.
    Delivered { message: MessageKey, label: String },
    /// A disk write was issued or became durable.
    Disk { label: String },
    /// A message that will not arrive, and why. The cause is its sending.
    Dropped { message: MessageKey, label: String, reason: &'static str },
    /// Something went wrong from outside, on `node` or (node 0) in the network: `crash`, `pause`,
    /// `partition n1 n2 | n3`. The end of one that lasts is another, with the same first word and
    /// `ends`: `pause ends`.
    Fault { label: String },
    /// A client asks.
    Invoked { label: String },
    /// A client was answered, or gave up.
    Returned { label: String },
    /// A message left.
    Sent { to: NodeId, message: MessageKey, label: String },
    /// The member's state changed: `leader t4`, `commit 7`, `term 5 vote n2`.
    State { label: String },
    /// A timer fired.
    Timer { label: String },
    /// What must not happen.
    Violation { label: String },
}

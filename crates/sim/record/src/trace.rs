//! Human-readable traces of a run, recorded on request.

use synod_base::Time;

use crate::{MessageKey, NodeId};

/// The index of an event in its trace.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct EventId(pub u32);

/// The recorded events of a run.
#[derive(Clone, Debug, Default)]
pub struct Trace {
    /// The id and name of each node, in the column order of the sequence diagram.
    pub nodes: Vec<(NodeId, String)>,
    /// The events in chronological order.
    pub events: Vec<TraceEvent>,
}

#[derive(Clone, Debug)]
pub struct TraceEvent {
    /// The true time of the event.
    pub at: Time,
    /// The receiver of a delivered message, or the sender of a sent one.
    pub node: NodeId,
    /// The event that triggered this one, such as a delivery or a completed write.
    pub cause: Option<EventId>,
    pub kind: TraceEventKind,
}

/// The kind of an event, with a short label: `vote t4?`, `append 7..9`, `put k3=#12`.
#[derive(Clone, Debug)]
pub enum TraceEventKind {
    /// A message arrived. The cause is its `Sent` event.
    Delivered {
        message: MessageKey,
        label: String,
    },
    /// A disk write was issued or became durable.
    Disk {
        label: String,
    },
    /// A message was lost. The cause is its `Sent` event.
    Dropped {
        message: MessageKey,
        label: String,
        reason: &'static str,
    },
    /// A fault was injected on `node`, or in the network (node 0): `crash`, `pause`,
    /// `partition n1 n2 | n3`. A second event marks the end of a lasting fault, labelled with the
    /// same first word and `ends`: `pause ends`.
    Fault {
        label: String,
    },
    /// A client started a call.
    Invoked {
        label: String,
    },
    /// A client received a response or gave up.
    Returned {
        label: String,
    },
    Sent {
        to: NodeId,
        message: MessageKey,
        label: String,
    },
    /// The member's state changed: `leader t4`, `commit 7`, `term 5 vote n2`.
    State {
        label: String,
    },
    /// A timer fired.
    Timer {
        label: String,
    },
    /// An oracle reported a violation.
    Violation {
        label: String,
    },
}

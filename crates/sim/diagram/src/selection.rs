//! Selects the events of a trace to draw.

use std::collections::BTreeSet;

use synod_record::{Trace, TraceEventKind};

use crate::ancestry::Ancestry;

/// Maximum number of ancestors drawn for a violation. More would be unreadable.
const ANCESTORS_MAX: usize = 64;

/// Number of final events drawn for a run without a violation.
const TAIL_EVENTS: usize = 60;

/// The part of a trace to draw.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum EventSelection {
    All,
    /// The violation's causes, the states that they acted on, concurrent faults and lost messages.
    /// Without a violation, the end of the run.
    #[default]
    Ancestors,
    /// The last events, plus the sends of the messages that arrive among them.
    Last(usize),
}

impl EventSelection {
    /// Returns the trace indices of the selected events.
    pub(crate) fn select(self, trace: &Trace) -> BTreeSet<usize> {
        match self {
            Self::All => (0..trace.events.len()).collect(),
            Self::Ancestors => match last_violation(trace) {
                Some(index) => Ancestry::new(trace).select(index, ANCESTORS_MAX),
                None => last_events(trace, TAIL_EVENTS),
            },
            Self::Last(count) => last_events(trace, count),
        }
    }
}

fn last_violation(trace: &Trace) -> Option<usize> {
    trace.events.iter().rposition(|event| matches!(event.kind, TraceEventKind::Violation { .. }))
}

fn last_events(trace: &Trace, count: usize) -> BTreeSet<usize> {
    let from = trace.events.len().saturating_sub(count);
    let mut selected: BTreeSet<usize> = (from..trace.events.len()).collect();
    for index in from..trace.events.len() {
        let event = &trace.events[index];
        if let (TraceEventKind::Delivered { .. } | TraceEventKind::Dropped { .. }, Some(cause)) =
            (&event.kind, event.cause)
        {
            selected.insert(cause.0 as usize);
        }
    }
    selected
}

//! How much of a trace is drawn.

use std::collections::BTreeSet;

use synod_record::{Trace, TraceEventKind};

use crate::ancestry::Ancestry;

/// How many events explain a violation. More than this is a log, not a picture.
const ANCESTORS_MAX: usize = 64;

/// How many events are drawn of a run in which nothing went wrong.
const TAIL: usize = 60;

/// How much of a trace is drawn.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum EventSelection {
    All,
    /// What led to the violation: its causes, the states that those acted on, the faults that
    /// struck meanwhile and the messages that were lost by them. Without a violation, the end of the
    /// run.
    #[default]
    Ancestors,
    /// The last events, and the sendings of messages that arrive among them.
    Last(usize),
}

impl EventSelection {
    /// The events that are drawn, by their place in the trace.
    pub(crate) fn select(self, trace: &Trace) -> BTreeSet<usize> {
        match self {
            Self::All => (0..trace.events.len()).collect(),
            Self::Ancestors => match last_violation(trace) {
                Some(index) => Ancestry::new(trace).select(index, ANCESTORS_MAX),
                None => last(trace, TAIL),
            },
            Self::Last(count) => last(trace, count),
        }
    }
}

/// The last violation, if any.
fn last_violation(trace: &Trace) -> Option<usize> {
    trace.events.iter().rposition(|event| matches!(event.kind, TraceEventKind::Violation { .. }))
}

fn last(trace: &Trace, count: usize) -> BTreeSet<usize> {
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

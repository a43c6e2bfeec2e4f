//! Faults that last: where they end.
//!
//! A trace tells a fault's end by another fault event with the same first word and `ends`: `pause`,
//! then `pause ends`. Where several last at once, as cut links may, the longer match decides.

use std::collections::BTreeMap;

use synod_record::{NodeId, Trace, TraceEventKind};

use crate::label::first_word;

const END_SUFFIX: &str = " ends";

/// How long a fault lasts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum FaultEnd {
    /// Until this event.
    At(usize),
    /// It struck once.
    Immediate,
    /// To the end of the trace.
    Never,
}

impl FaultEnd {
    /// The event that tells of the end.
    pub(crate) fn event(self) -> Option<usize> {
        match self {
            Self::At(end) => Some(end),
            Self::Immediate | Self::Never => None,
        }
    }
}

/// Whether a fault's label tells of an end.
pub(crate) fn is_end(label: &str) -> bool {
    label.ends_with(END_SUFFIX)
}

/// Whether a fault's label tells that a member is up again, or for the first time.
pub(crate) fn is_start(label: &str) -> bool {
    label == "crash ends"
}

/// The faults of a trace that begin something, by their place, and where that ends.
pub(crate) fn fault_ends(trace: &Trace) -> BTreeMap<usize, FaultEnd> {
    let mut ends = BTreeMap::new();
    let mut active: Vec<(NodeId, &str, usize)> = Vec::new();
    for (index, event) in trace.events.iter().enumerate() {
        let TraceEventKind::Fault { label } = &event.kind else { continue };
        let Some(ended) = label.strip_suffix(END_SUFFIX) else {
            let lasts = is_lasting(first_word(label));
            ends.insert(index, if lasts { FaultEnd::Never } else { FaultEnd::Immediate });
            active.push((event.node, label, index));
            continue;
        };
        let on_same_node = |(node, _, _): &&(NodeId, &str, usize)| *node == event.node;
        let matching = active
            .iter()
            .filter(on_same_node)
            .find(|(_, label, _)| *label == ended)
            .or_else(|| {
                let word = first_word(ended);
                active.iter().filter(on_same_node).rfind(|(_, label, _)| first_word(label) == word)
            });
        if let Some((_, _, start)) = matching.copied() {
            ends.insert(start, FaultEnd::At(index));
            active.retain(|(_, _, index)| *index != start);
        }
    }
    ends
}

/// Whether a fault of this name lasts even if nobody says that it ended.
fn is_lasting(word: &str) -> bool {
    matches!(word, "clog" | "clogged" | "crash" | "cut" | "lost" | "partition" | "pause" | "wipe")
}

/// Whether a member does nothing while this fault lasts.
pub(crate) fn halts_member(word: &str) -> bool {
    matches!(word, "crash" | "disk-sync-error" | "lost" | "pause" | "rot" | "sector-swap" | "wipe")
}

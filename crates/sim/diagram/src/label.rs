//! Reads the labels of trace events.

use synod_record::TraceEventKind;

/// The text of an event.
pub(crate) fn label(kind: &TraceEventKind) -> &str {
    match kind {
        TraceEventKind::Delivered { label, .. }
        | TraceEventKind::Disk { label }
        | TraceEventKind::Dropped { label, .. }
        | TraceEventKind::Fault { label }
        | TraceEventKind::Invoked { label }
        | TraceEventKind::Returned { label }
        | TraceEventKind::Sent { label, .. }
        | TraceEventKind::State { label }
        | TraceEventKind::Timer { label }
        | TraceEventKind::Violation { label } => label,
    }
}

/// Roles replace each other; all else changes by itself.
pub(crate) fn state_kind(word: &str) -> &str {
    match word {
        "candidate" | "follower" | "leader" | "learner" | "pre-candidate" => "role",
        other => other,
    }
}

pub(crate) fn first_word(label: &str) -> &str {
    let word = label.split_whitespace().next().unwrap_or_default();
    word.trim_end_matches([',', ':', ';'])
}

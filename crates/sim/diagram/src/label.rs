//! Reads the labels of trace events.

use synod_record::TraceEventKind;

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

/// Returns the state variable that a label's first word changes. All roles share one variable.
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

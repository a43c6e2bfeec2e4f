//! Reads the labels of trace events.

use synod_record::What;

/// The text of an event.
pub(crate) fn label(kind: &What) -> &str {
    match kind {
        What::Delivered { label, .. }
        | What::Disk { label }
        | What::Dropped { label, .. }
        | What::Fault { label }
        | What::Invoked { label }
        | What::Returned { label }
        | What::Sent { label, .. }
        | What::State { label }
        | What::Timer { label }
        | What::Violation { label } => label,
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

//! Shortens text for display.

/// Returns the first `max` characters of `text`, followed by an ellipsis if there are more.
pub fn truncate(text: &str, max: usize) -> String {
    match text.char_indices().nth(max) {
        Some((end, _)) => format!("{}…", &text[..end]),
        None => text.to_owned(),
    }
}

//! Writes the values and comments of a manifest.

use std::fmt::Write;
use std::time::Duration;

use crate::text::escape_references;

const WIDTH: usize = 100;

/// Renders an array, or returns `None` if it is empty.
pub fn list(items: impl Iterator<Item = String>) -> Option<String> {
    let items: Vec<String> = items.collect();
    (!items.is_empty()).then(|| format!("[{}]", items.join(", ")))
}

pub fn key(name: &str) -> String {
    let is_bare = name.chars().all(|c| c.is_ascii_alphanumeric() || c == '_' || c == '-');
    if is_bare && !name.is_empty() { name.to_owned() } else { string(name) }
}

/// Renders a single-line TOML string.
pub fn string(text: &str) -> String {
    if text.contains(['"', '\\']) && !text.contains(|c: char| c == '\'' || c.is_control()) {
        return format!("'{text}'");
    }
    let mut quoted = String::from('"');
    for c in text.chars() {
        match c {
            '"' | '\\' => quoted.extend(['\\', c]),
            '\n' => quoted.push_str("\\n"),
            c if c.is_control() => {
                write!(quoted, "\\u{:04X}", u32::from(c)).expect("writing to a String cannot fail");
            }
            c => quoted.push(c),
        }
    }
    quoted + "\""
}

/// Wraps arbitrary text into comment lines, and indents all but the first.
pub fn comment(text: &str, indent: &str) -> String {
    let mut lines = vec![String::from("#")];
    let words = text.split(|c: char| c.is_whitespace() || c.is_control());
    for word in words.filter(|word| !word.is_empty()) {
        match lines.last_mut().filter(|line| line.len() + word.len() < WIDTH || line.len() == 1) {
            Some(line) => *line += &format!(" {word}"),
            None => lines.push(format!("# {indent}{word}")),
        }
    }
    lines.join("\n") + "\n"
}

/// Returns a string that holds no references.
pub(crate) fn literal(text: &str) -> String {
    string(&escape_references(text))
}

pub(crate) fn duration(duration: Duration) -> String {
    string(&synod_text::format_duration(duration))
}

pub(crate) fn size(bytes: u64) -> String {
    string(&synod_text::format_size(bytes))
}

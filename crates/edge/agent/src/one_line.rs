//! Reduces arbitrary text to a one-line status reason.

/// The maximum length of a reason.
const CHARS_MAX: usize = 1000;

/// Truncates the text and escapes its control characters, including newlines and terminal escapes.
pub(crate) fn one_line(text: &str) -> String {
    let mut line = String::new();
    for (count, character) in text.trim().chars().enumerate() {
        if count == CHARS_MAX {
            line.push('…');
            break;
        }
        if character.is_control() {
            line.extend(character.escape_default());
        } else {
            line.push(character);
        }
    }
    line
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn escapes_and_truncates() {
        assert_eq!(one_line(" grün\n\x1b[2J\u{9b}2J\t "), "grün\\n\\u{1b}[2J\\u{9b}2J");
        let long = one_line(&"ä".repeat(2_000));
        assert_eq!((long.chars().count(), long.ends_with('…')), (CHARS_MAX + 1, true));
    }
}

//! Reasons are one line, however much somebody else had to say.

/// As much of a reason as is kept.
const CHARS_MAX: usize = 1000;

/// The text as one line of bounded length, in which nothing steers a terminal.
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

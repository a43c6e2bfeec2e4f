//! Sanitizes the output of services for display.

/// Escapes terminal control sequences and bidirectional overrides. Color and style sequences are
/// kept if `colored` is set, and reset at the end of the line; otherwise they are removed.
#[must_use]
pub fn printable(line: &str, colored: bool) -> String {
    let mut output = String::with_capacity(line.len());
    let mut rest = line;
    while let Some(character) = rest.chars().next() {
        let length = sgr_len(rest).unwrap_or(character.len_utf8());
        let (part, after) = rest.split_at(length);
        match character {
            '\x1b' if length > 1 && !colored => {}
            '\x1b' if length > 1 => output.push_str(part),
            '\t' => output.push('\t'),
            '\u{202a}'..='\u{202e}' | '\u{2066}'..='\u{2069}' => {
                output.extend(character.escape_unicode());
            }
            _ if character.is_control() => output.extend(character.escape_default()),
            _ => output.push(character),
        }
        rest = after;
    }
    if output.contains('\x1b') && !output.ends_with(RESET) {
        output.push_str(RESET);
    }
    output
}

/// Strips terminal escape sequences and escapes other control characters, for display in a web
/// page.
#[must_use]
pub fn plain_text(line: &str) -> String {
    let mut parts = line.split('\x1b');
    let mut text = parts.next().unwrap_or_default().to_owned();
    for part in parts {
        let after = match part.as_bytes().first() {
            Some(b'[') => part[1..]
                .trim_start_matches(|c| matches!(c, ' '..='?'))
                .strip_prefix(|c| matches!(c, '@'..='~')),
            // An OSC sequence (title or hyperlink) ends at BEL or at the next escape.
            Some(b']') => Some(part.split_once('\x07').map_or("", |(_, after)| after)),
            Some(b'(' | b')') => part.get(2..),
            Some(b'\\' | b'7' | b'8' | b'=' | b'>') => part.get(1..),
            _ => None,
        };
        text.extend(after.map_or(["\x1b", part], |after| ["", after]));
    }
    printable(&text, false)
}

const RESET: &str = "\x1b[0m";

/// Returns the length of the SGR (color and style) sequence at the start of `text`.
fn sgr_len(text: &str) -> Option<usize> {
    let parameters = text.strip_prefix("\x1b[")?;
    let end = parameters.find(|c: char| !c.is_ascii_digit() && c != ';')?;
    parameters[end..].starts_with('m').then_some("\x1b[".len() + end + 1)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn plain_text_strips_escape_sequences() {
        let line = "\x1b[01;31m\x1b[Kgrep\x1b[m \x1b(B\x1b[?25l\x1b]8;;http://a\x1b\\link\x1b]8;;\x07 \x1bx";
        assert_eq!(plain_text(line), "grep link \\u{1b}x");
    }

    #[test]
    fn printable_keeps_only_colors() {
        assert_eq!(printable("a\x1b[1;31mb\tc", true), "a\x1b[1;31mb\tc\x1b[0m");
        assert_eq!(printable("a\x1b[1;31mb\x1b[0m", false), "ab");
        for colored in [false, true] {
            assert_eq!(printable("\x1b[2Jx", colored), "\\u{1b}[2Jx");
            assert_eq!(printable("\x1b]0;t\x07", colored), "\\u{1b}]0;t\\u{7}");
            assert_eq!(printable("\x1b[31", colored), "\\u{1b}[31");
            assert_eq!(printable("\x1b", colored), "\\u{1b}");
            assert_eq!(printable("\u{9b}2J \u{202e}x", colored), "\\u{9b}2J \\u{202e}x");
            assert_eq!(printable("grün\r\n", colored), "grün\\r\\n");
        }
    }
}

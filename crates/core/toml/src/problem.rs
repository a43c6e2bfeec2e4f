//! Errors with a position in a file, and their rendering.

use std::fmt;
use std::ops::Range;

/// One error in a TOML file.
///
/// `Display` gives one line such as
/// `app.toml:12:1: service.api.helth: unknown key, did you mean "health"?`;
/// [`render`] adds the line of the file and the help.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub struct TomlProblem {
    /// The name of the file, without its directory.
    pub file: String,
    /// The line, from 1.
    pub line: usize,
    /// The column in characters, from 1.
    pub column: usize,
    /// The byte range of the error.
    pub span: Range<usize>,
    /// The key's path, such as `service.api.health`. Empty when the text is not TOML at all.
    pub key: String,
    /// The error message: lowercase, without a final period.
    pub message: String,
    pub help: Option<String>,
}

impl fmt::Display for TomlProblem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:", self.file)?;
        self.write_position_and_message(f)
    }
}

/// Renders a problem with its source line, carets and help.
///
/// `text` must be the text that was parsed, or the carets may be misplaced.
#[must_use]
pub fn render(problem: &TomlProblem, text: &str, display_path: &str) -> String {
    let mut out = format!("{display_path}:");
    // Writing to a string cannot fail.
    let _ = problem.write_position_and_message(&mut out);
    let number = problem.line.to_string();
    let margin = " ".repeat(number.len());
    if let Some(line) = text.lines().nth(problem.line - 1) {
        let padding: String = line.chars().take(problem.column - 1).map(padding_for).collect();
        let carets = "^".repeat(problem.caret_count(text, line));
        let line: String = line.chars().map(sanitize).collect();
        out.push_str(&format!("\n{margin} |\n{number} | {line}\n{margin} | {padding}{carets}"));
    }
    if let Some(help) = &problem.help {
        out.push_str(&format!("\n{margin} = help: {help}"));
    }
    out
}

impl TomlProblem {
    fn write_position_and_message(&self, out: &mut impl fmt::Write) -> fmt::Result {
        write!(out, "{}:{}: ", self.line, self.column)?;
        if !self.key.is_empty() {
            write!(out, "{}: ", self.key)?;
        }
        out.write_str(&self.message)
    }

    /// Returns the number of carets: the span's length, limited to its first line.
    fn caret_count(&self, text: &str, line: &str) -> usize {
        let spanned = text.get(self.span.clone()).unwrap_or_default();
        let on_first_line = spanned.lines().next().unwrap_or_default().chars().count();
        let left_on_line = line.chars().count().saturating_sub(self.column - 1);
        on_first_line.min(left_on_line).max(1)
    }
}

/// Maps a character to padding. Keeps tabs, so that the carets line up at any tab width.
fn padding_for(character: char) -> char {
    if character == '\t' { '\t' } else { ' ' }
}

/// Replaces control characters, so that a file cannot inject terminal escape sequences.
fn sanitize(character: char) -> char {
    if character.is_control() && character != '\t' { '\u{fffd}' } else { character }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn problem(text: &str, span: Range<usize>, column: usize) -> String {
        let problem = TomlProblem {
            file: "app.toml".into(),
            line: 1,
            column,
            span,
            key: String::new(),
            message: "wrong".into(),
            help: None,
        };
        render(&problem, text, "x/app.toml")
    }

    #[test]
    fn caret_padding_keeps_tabs() {
        assert_eq!(problem("\tx = 1", 1..2, 2), "x/app.toml:1:2: wrong\n  |\n1 | \tx = 1\n  | \t^");
    }

    #[test]
    fn carets_stop_at_end_of_line() {
        assert_eq!(
            problem("x = [\n1]", 4..8, 5),
            "x/app.toml:1:5: wrong\n  |\n1 | x = [\n  |     ^"
        );
    }

    #[test]
    fn replaces_control_characters() {
        assert!(problem("x = \"\u{1b}[2J\"", 0..1, 1).contains("\"\u{fffd}[2J\""));
    }
}

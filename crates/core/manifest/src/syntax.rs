//! What to say where text is not TOML: the parser's words, and the cause where it is a known one.

use std::ops::Range;

use synod_text::ConfusableChar;

/// What is wrong, where, and what to do.
pub(crate) struct SyntaxError {
    pub(crate) span: Range<usize>,
    pub(crate) message: String,
    pub(crate) help: Option<String>,
}

impl SyntaxError {
    /// The error that the parser reports for `span` of the text.
    pub(crate) fn new(text: &str, span: Range<usize>, message: &str) -> Self {
        let before = text.get(..span.start).unwrap_or_default();
        let start = before.rfind('\n').map_or(0, |index| index + 1);
        let line = text[start..].lines().next().unwrap_or_default();
        if let Some((index, confusable)) = find_confusable(line, span.start - start) {
            let span = start + index..start + index + confusable.character.len_utf8();
            let message = format!("there is {} here, which is not TOML", confusable.describe());
            let help = Some(format!("write {} instead", confusable.replacement));
            return Self { span, message, help };
        }
        if line.trim_start().starts_with("```") {
            let message = "``` is of the page that this was copied from, and not TOML".to_owned();
            return Self { span, message, help: Some("leave these lines out".to_owned()) };
        }
        Self { help: syntax_hint(text, line, message), span, message: message.to_owned() }
    }
}

/// The odd character where the parser stopped, or else the first one of the line: a quote that closes
/// nothing is missed only at the line's end.
fn find_confusable(line: &str, index: usize) -> Option<(usize, ConfusableChar)> {
    let confusable =
        || line.char_indices().filter_map(|(index, c)| Some((index, ConfusableChar::lookup(c)?)));
    let is_reached = |(found, confusable): &(usize, ConfusableChar)| {
        found + confusable.character.len_utf8() >= index
    };
    confusable().find(is_reached).or_else(|| confusable().next())
}

fn syntax_hint(text: &str, line: &str, message: &str) -> Option<String> {
    let help = if text.trim_start().starts_with('{') {
        "a manifest is TOML, and this looks like JSON: a first line may be app = \"shop\""
    } else if is_yaml(line) && text.lines().any(|line| line.trim_end() == "services:") {
        "a manifest is TOML, and this is a compose file; `synod init` writes a manifest from it"
    } else if is_yaml(line) {
        "a manifest is TOML, and this looks like YAML: write key = \"value\", and [service.api] for a \
         table"
    } else if message.contains("must be quoted") {
        "write \"...\" around the text"
    } else if line.contains('\\') && (message.contains("escape") || message.contains("unicode")) {
        "in \"...\" a backslash begins an escape; write \\\\, or '...', where it is a common character"
    } else {
        return None;
    };
    Some(help.to_owned())
}

/// Whether the line is `key:` or `key: value`.
fn is_yaml(line: &str) -> bool {
    let line = line.trim_start().trim_start_matches("- ");
    let Some((key, value)) = line.split_once(':') else { return false };
    let is_name_char = |c: char| c.is_ascii_alphanumeric() || c == '-' || c == '_';
    !key.is_empty() && key.chars().all(is_name_char) && (value.is_empty() || value.starts_with(' '))
}

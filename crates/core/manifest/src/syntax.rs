//! TOML syntax errors, with hints for common causes.

use std::ops::Range;

use synod_text::ConfusableChar;

pub(crate) struct SyntaxError {
    pub(crate) span: Range<usize>,
    pub(crate) message: String,
    pub(crate) help: Option<String>,
}

impl SyntaxError {
    /// Wraps the TOML parser's error at `span`, and explains the cause if it is a known one.
    pub(crate) fn new(text: &str, span: Range<usize>, message: &str) -> Self {
        let before = text.get(..span.start).unwrap_or_default();
        let start = before.rfind('\n').map_or(0, |index| index + 1);
        let line = text[start..].lines().next().unwrap_or_default();
        if let Some((index, confusable)) = find_confusable(line, span.start - start) {
            let span = start + index..start + index + confusable.character.len_utf8();
            let message = format!("found {}, which is not valid TOML", confusable.describe());
            let help = Some(format!("write {} instead", confusable.replacement));
            return Self { span, message, help };
        }
        if line.trim_start().starts_with("```") {
            let message = "``` is a Markdown code fence, not TOML".to_owned();
            return Self { span, message, help: Some("remove the fence lines".to_owned()) };
        }
        Self { help: syntax_hint(text, line, message), span, message: message.to_owned() }
    }
}

/// Finds the confusable character where the parser stopped, or else the line's first one: the
/// parser notices an unclosed string only at the end of the line.
fn find_confusable(line: &str, index: usize) -> Option<(usize, ConfusableChar)> {
    let confusable =
        || line.char_indices().filter_map(|(index, c)| Some((index, ConfusableChar::lookup(c)?)));
    let is_at_or_after_error = |(offset, confusable): &(usize, ConfusableChar)| {
        offset + confusable.character.len_utf8() >= index
    };
    confusable().find(is_at_or_after_error).or_else(|| confusable().next())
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
        "in \"...\" a backslash begins an escape; write \\\\, or '...', where it is an ordinary \
         character"
    } else {
        return None;
    };
    Some(help.to_owned())
}

/// Returns whether the line is `key:` or `key: value`.
fn is_yaml(line: &str) -> bool {
    let line = line.trim_start().trim_start_matches("- ");
    let Some((key, value)) = line.split_once(':') else { return false };
    let is_name_char = |c: char| c.is_ascii_alphanumeric() || c == '-' || c == '_';
    !key.is_empty() && key.chars().all(is_name_char) && (value.is_empty() || value.starts_with(' '))
}

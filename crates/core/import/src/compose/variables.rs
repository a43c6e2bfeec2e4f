//! Interpolation of `$NAME` and `${NAME:-default}` in a compose file.

use std::collections::BTreeMap;

use crate::command::escape_references;
use crate::project::Project;

/// The variables of the `.env` beside the compose file.
pub(super) struct ComposeVariables(BTreeMap<String, String>);

enum ComposePiece<'a> {
    Text(String),
    Variable(&'a str, VariableModifier<'a>),
}

#[derive(Clone, Copy)]
enum VariableModifier<'a> {
    /// `${NAME:+text}`
    Alternative(&'a str),
    /// `$NAME`, `${NAME:-text}`
    Default(&'a str),
    /// `${NAME:?error}`
    Required,
}

impl ComposeVariables {
    pub(super) fn load(project: &dyn Project, dir: &str) -> Self {
        Self(project.text_in(dir, ".env").map(|text| parse_file(&text)).unwrap_or_default())
    }

    pub(super) fn get(&self, name: &str) -> Option<&str> {
        self.0.get(name).map(String::as_str).filter(|value| !value.is_empty())
    }

    /// Substitutes the current values, for manifest keys that can't refer to the environment. Do
    /// not use it on text that may hold a secret.
    pub(super) fn resolve(&self, text: &str) -> String {
        let value = |piece| match piece {
            ComposePiece::Text(text) => text,
            ComposePiece::Variable(name, modifier) => match (self.get(name), modifier) {
                (Some(_), VariableModifier::Alternative(text))
                | (None, VariableModifier::Default(text)) => self.resolve(text),
                (value, _) => value.unwrap_or_default().to_owned(),
            },
        };
        pieces(text).into_iter().map(value).collect()
    }

    /// Converts variables to references, so that their values stay out of the manifest.
    pub(super) fn template(&self, text: &str) -> String {
        let mut template = String::new();
        for piece in pieces(text) {
            let next = match piece {
                ComposePiece::Text(text) => escape_references(&text),
                ComposePiece::Variable(name, modifier) => self.reference(name, modifier),
            };
            // Escape each `$` that now precedes a brace.
            if next.trim_start_matches('$').starts_with('{') {
                template += &"$".repeat(template.len() - template.trim_end_matches('$').len());
            }
            template += &next;
        }
        template
    }

    /// Converts one variable. A conditional that a manifest can't express is evaluated against the
    /// current `.env`.
    fn reference(&self, name: &str, modifier: VariableModifier) -> String {
        match (self.get(name), modifier) {
            (None, VariableModifier::Alternative(_)) => String::new(),
            (Some(_), VariableModifier::Alternative(text)) => self.template(text),
            (None, VariableModifier::Default(text)) if !is_plain(text) => self.template(text),
            (set, VariableModifier::Default(text))
                if is_plain(text) && (set.is_none() || !text.is_empty()) =>
            {
                format!("${{env.{name}:-{}}}", self.resolve(text))
            }
            _ => format!("${{env.{name}}}"),
        }
    }
}

pub(super) fn contains_variable(text: &str) -> bool {
    pieces(text).len() > 1
}

/// Returns the variables in conditionals that a manifest can't express.
pub(super) fn unsupported_conditionals(text: &str) -> impl Iterator<Item = &str> {
    pieces(text).into_iter().filter_map(|piece| match piece {
        ComposePiece::Variable(name, VariableModifier::Alternative(_)) => Some(name),
        ComposePiece::Variable(name, VariableModifier::Default(text)) if !is_plain(text) => {
            Some(name)
        }
        _ => None,
    })
}

/// Returns whether a manifest can express this default, which must be plain text without `}`.
fn is_plain(default: &str) -> bool {
    !contains_variable(default) && !default.contains('}')
}

/// Parses an env file. An invalid file yields no variables; `synod up` reports the error.
pub(super) fn parse_file(text: &str) -> BTreeMap<String, String> {
    let earlier = |before: &BTreeMap<String, String>, name: &str| before.get(name).cloned();
    synod_manifest::parse_env_file(text, &earlier).unwrap_or_default()
}

fn pieces(mut text: &str) -> Vec<ComposePiece<'_>> {
    let (mut pieces, mut plain) = (Vec::new(), String::new());
    while let Some((before, after)) = text.split_once('$') {
        plain += before;
        match parse_variable(after) {
            Some((variable, rest)) => {
                pieces.extend([ComposePiece::Text(std::mem::take(&mut plain)), variable]);
                text = rest;
            }
            None => {
                plain.push('$');
                text = after.strip_prefix('$').unwrap_or(after);
            }
        }
    }
    pieces.push(ComposePiece::Text(plain + text));
    pieces
}

/// Parses the variable after a `$`, and returns it with the remaining text.
fn parse_variable(text: &str) -> Option<(ComposePiece<'_>, &str)> {
    let inner = text.strip_prefix('{').unwrap_or(text);
    let rest = inner.trim_start_matches(|c: char| c.is_ascii_alphanumeric() || c == '_');
    let name = &inner[..inner.len() - rest.len()];
    if !name.starts_with(|first: char| !first.is_ascii_digit()) {
        return None;
    }
    if !text.starts_with('{') {
        return Some((ComposePiece::Variable(name, VariableModifier::Default("")), rest));
    }
    let end = closing_brace(rest)?;
    let operation = rest[..end].trim_start_matches(':');
    let modifier = match operation.split_at_checked(1) {
        Some(("+", text)) => VariableModifier::Alternative(text),
        Some(("-", text)) => VariableModifier::Default(text),
        Some(("?", _)) => VariableModifier::Required,
        _ => VariableModifier::Default(""),
    };
    Some((ComposePiece::Variable(name, modifier), &rest[end + 1..]))
}

fn closing_brace(text: &str) -> Option<usize> {
    /// Bounds the recursion through defaults within defaults.
    const DEPTH_MAX: usize = 16;
    let mut depth = 0;
    for (index, c) in text.char_indices() {
        match c {
            '{' if depth == DEPTH_MAX => return None,
            '{' => depth += 1,
            '}' if depth == 0 => return Some(index),
            '}' => depth -= 1,
            _ => {}
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn variables_become_references_or_values() {
        let variables = ComposeVariables([("SET".to_owned(), "7".to_owned())].into());
        for (text, template, value) in [
            ("$SET/x", "${env.SET}/x", "7/x"),
            ("${UNSET}", "${env.UNSET:-}", ""),
            ("${UNSET-a} ${SET:-b}", "${env.UNSET:-a} ${env.SET:-b}", "a 7"),
            ("${UNSET:?is needed}", "${env.UNSET}", ""),
            ("${UNSET:-${SET}}", "${env.SET}", "7"),
            ("${SET:+yes}${UNSET:+no}", "yes", "yes"),
            ("$$HOME $${x} $1", "$HOME $${x} $1", "$HOME ${x} $1"),
            ("$$$SET", "$$${env.SET}", "$7"),
            ("${open", "$${open", "${open"),
        ] {
            assert_eq!((&*variables.template(text), &*variables.resolve(text)), (template, value));
        }
    }
}

//! Errors with their layer, line and key.

use std::fmt::{self, Write};

/// Messages may quote a value, which can be as long as the document.
const MESSAGE_CHARS_MAX: usize = 400;

/// One or more problems. `Display` prints one per line, and escapes control characters.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DocumentError {
    pub problems: Vec<DocumentProblem>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct DocumentProblem {
    pub layer: Layer,
    /// The line in that layer, from 1.
    pub line: Option<usize>,
    /// The dotted key. Empty if the problem concerns no particular key.
    pub key: String,
    pub message: String,
}

/// One of the texts of a configuration.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Layer {
    #[default]
    Base,
    Profile(String),
    Schema,
}

impl Layer {
    pub(crate) fn of(profile: Option<&str>) -> Self {
        profile.map_or(Self::Base, |name| Self::Profile(name.to_owned()))
    }
}

impl DocumentError {
    pub(crate) fn new(message: impl Into<String>) -> Self {
        Self { problems: vec![DocumentProblem { message: message.into(), ..Default::default() }] }
    }

    pub(crate) fn at(line: usize, message: impl Into<String>) -> Self {
        let problem =
            DocumentProblem { line: Some(line), message: message.into(), ..Default::default() };
        Self { problems: vec![problem] }
    }

    pub(crate) fn in_layer(mut self, layer: &Layer) -> Self {
        for problem in &mut self.problems {
            problem.layer = layer.clone();
        }
        self
    }
}

impl std::error::Error for DocumentError {}

impl fmt::Display for DocumentError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let lines: Vec<_> = self.problems.iter().map(ToString::to_string).collect();
        f.write_str(&lines.join("\n"))
    }
}

impl fmt::Display for DocumentProblem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut parts = match &self.layer {
            Layer::Base => Vec::new(),
            Layer::Profile(name) => vec![format!("profile {name}")],
            Layer::Schema => vec!["schema".to_owned()],
        };
        parts.extend(self.line.map(|line| format!("line {line}")));
        parts.extend((!self.key.is_empty()).then(|| self.key.clone()));
        parts.push(synod_text::truncate(&self.message, MESSAGE_CHARS_MAX));
        parts.join(": ").chars().try_for_each(|character| match character.is_control() {
            true => write!(f, "{}", character.escape_default()),
            false => f.write_char(character),
        })
    }
}

//! Reads individual values and collects their problems.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::ops::{Range, RangeInclusive};
use std::path::{Path, PathBuf};
use std::time::Duration;

use synod_spec::resolve_path;
use synod_text::{did_you_mean, format_duration, format_size, parse_duration, parse_size};
use synod_toml::{NodeValue, SourceFile, TomlEntry, TomlNode, TomlProblem};

use crate::interpolation::{TextPiece, split_references};

/// The maximum number of problems to report.
pub(crate) const PROBLEMS_MAX: usize = 100;

/// Shared parser state: the source text, the variables and the problems so far.
///
/// An invalid value is reported and read as `None`, so that parsing continues and finds further
/// problems.
pub(crate) struct ManifestReader<'a> {
    source: SourceFile<'a>,
    vars: BTreeMap<String, String>,
    daemon_dir: String,
    problems: RefCell<Vec<TomlProblem>>,
}

impl<'a> ManifestReader<'a> {
    pub(crate) fn new(file: &'a str, text: &'a str) -> Self {
        Self {
            source: SourceFile::new(file, text),
            vars: BTreeMap::new(),
            daemon_dir: ".".into(),
            problems: RefCell::default(),
        }
    }

    /// Sets the values of `${vars.x}`.
    pub(crate) fn set_vars(&mut self, vars: BTreeMap<String, String>) {
        self.vars = vars;
    }

    /// Sets the value of `${daemon.dir}`.
    pub(crate) fn set_daemon_dir(&mut self, dir: &Path) {
        self.daemon_dir = dir.to_string_lossy().into_owned();
    }

    /// Returns the problems in source order.
    pub(crate) fn into_problems(self) -> Vec<TomlProblem> {
        let mut problems = self.problems.into_inner();
        sort_and_dedup(&mut problems);
        problems
    }

    pub(crate) fn has_problems(&self) -> bool {
        !self.problems.borrow().is_empty()
    }

    pub(crate) fn problem_count(&self) -> usize {
        self.problems.borrow().len()
    }

    /// Records a problem with the key of `entry`.
    pub(crate) fn report_key(&self, entry: &TomlEntry, message: impl Into<String>) {
        self.report_at(&entry.key_span, &entry.node.path, message, None);
    }

    /// Records a problem with `node`.
    pub(crate) fn report(&self, node: &TomlNode, message: impl Into<String>) {
        self.report_at(&node.span, &node.path, message, None);
    }

    /// Records a problem with `node`, and a hint.
    pub(crate) fn report_help(
        &self,
        node: &TomlNode,
        message: impl Into<String>,
        help: impl Into<String>,
    ) {
        self.report_at(&node.span, &node.path, message, Some(help.into()));
    }

    /// Records a problem at `span`.
    pub(crate) fn report_at(
        &self,
        span: &Range<usize>,
        path: &str,
        message: impl Into<String>,
        help: Option<String>,
    ) {
        let mut problems = self.problems.borrow_mut();
        if problems.len() >= PROBLEMS_MAX {
            return;
        }
        problems.push(self.source.problem(span, path, message.into(), help));
    }

    /// Reads a string and substitutes variables. Rejects runtime references.
    pub(crate) fn string(&self, node: &TomlNode) -> Option<String> {
        let NodeValue::String(text) = &node.value else {
            self.report(node, format!("must be a string, found {}", node.kind()));
            return None;
        };
        let mut substituted = String::new();
        for piece in self.pieces(node, text)? {
            match piece {
                TextPiece::Literal(literal) => substituted.push_str(&literal),
                TextPiece::Reference(reference) => {
                    self.report_at(
                        &self.reference_span(node, &reference),
                        &node.path,
                        format!("${{{reference}}} cannot be used here"),
                        Some(RUNTIME_REFERENCE_HELP.to_owned()),
                    );
                    return None;
                }
            }
        }
        Some(substituted)
    }

    /// Reads a string, and converts it with `parse`, which fails with a message.
    pub(crate) fn parsed<T>(
        &self,
        node: &TomlNode,
        parse: impl FnOnce(&str) -> Result<T, String>,
    ) -> Option<T> {
        parse(&self.string(node)?).map_err(|message| self.report(node, message)).ok()
    }

    /// Reads a path, and resolves it against `base`.
    pub(crate) fn path(&self, node: &TomlNode, base: &Path) -> Option<PathBuf> {
        let path = self.string(node)?;
        if path.is_empty() {
            self.report(node, "is empty");
            return None;
        }
        Some(resolve_path(base, &path))
    }

    /// Returns the value as the manifest spells it.
    pub(crate) fn source_text(&self, node: &TomlNode) -> &str {
        self.source.text().get(node.span.clone()).unwrap_or_default()
    }

    /// Splits `text` into literals and references, and substitutes variables.
    pub(crate) fn pieces(&self, node: &TomlNode, text: &str) -> Option<Vec<TextPiece>> {
        if text.contains('\0') {
            self.report(node, "must not contain a NUL character");
            return None;
        }
        let Some(pieces) = split_references(text) else {
            self.report_help(node, "${ has no closing }", ESCAPE_HELP);
            return None;
        };
        pieces.into_iter().map(|piece| self.substitute(node, piece)).collect()
    }

    fn substitute(&self, node: &TomlNode, piece: TextPiece) -> Option<TextPiece> {
        let TextPiece::Reference(reference) = &piece else { return Some(piece) };
        if reference == "daemon.dir" {
            return Some(TextPiece::Literal(self.daemon_dir.clone()));
        }
        let Some(name) = reference.strip_prefix("vars.") else { return Some(piece) };
        if let Some(value) = self.vars.get(name) {
            return Some(TextPiece::Literal(value.clone()));
        }
        let message = format!(
            "there is no variable {name:?}{}",
            did_you_mean(name, self.vars.keys().map(String::as_str))
        );
        let span = self.reference_span(node, reference);
        self.report_at(
            &span,
            &node.path,
            message,
            Some(labeled_list("[vars] has", self.vars.keys())),
        );
        None
    }

    /// Returns the span of a reference within its string, or of the whole string if TOML escapes
    /// hide the reference.
    pub(crate) fn reference_span(&self, node: &TomlNode, reference: &str) -> Range<usize> {
        let reference_text = format!("${{{reference}}}");
        match self.source_text(node).find(&reference_text) {
            Some(index) => node.span.start + index..node.span.start + index + reference_text.len(),
            None => node.span.clone(),
        }
    }

    pub(crate) fn list<'n>(&self, node: &'n TomlNode) -> Option<&'n [TomlNode]> {
        if let NodeValue::Array(nodes) = &node.value {
            return Some(nodes);
        }
        self.report(node, format!("must be a list, found {}", node.kind()));
        None
    }

    pub(crate) fn boolean(&self, node: &TomlNode) -> Option<bool> {
        if let NodeValue::Boolean(boolean) = node.value {
            return Some(boolean);
        }
        self.report(node, format!("must be true or false, found {}", node.kind()));
        None
    }

    /// Reads an integer within `range`.
    pub(crate) fn integer(&self, node: &TomlNode, range: RangeInclusive<u32>) -> Option<u32> {
        let (min, max) = (range.start(), range.end());
        let NodeValue::Integer(integer) = node.value else {
            let found = node.kind();
            self.report(node, format!("must be an integer from {min} to {max}, found {found}"));
            return None;
        };
        let value = u32::try_from(integer).ok().filter(|value| range.contains(value));
        if value.is_none() {
            self.report(node, format!("must be {min} to {max}, found {integer}"));
        }
        value
    }

    /// Reads a port or a status within `range`.
    pub(crate) fn short_integer(&self, node: &TomlNode, range: RangeInclusive<u16>) -> Option<u16> {
        let (min, max) = range.into_inner();
        self.integer(node, min.into()..=max.into())?.try_into().ok()
    }

    /// Reads one of the words in `choices`, and returns its value.
    pub(crate) fn choice<T: Copy>(&self, node: &TomlNode, choices: &[(&str, T)]) -> Option<T> {
        let text = self.string(node)?;
        let chosen = choices.iter().find(|(word, _)| *word == text);
        if chosen.is_none() {
            let words = || choices.iter().map(|(word, _)| *word);
            let message = format!("unknown value {text:?}{}", did_you_mean(&text, words()));
            self.report_help(node, message, labeled_list("the values are", words()));
        }
        chosen.map(|(_, value)| *value)
    }

    /// Reads a size of at least `min` bytes.
    pub(crate) fn size(&self, node: &TomlNode, min: u64) -> Option<u64> {
        let text = self.string(node)?;
        let message = match parse_size(&text) {
            Some(size) if size >= min => return Some(size),
            Some(_) => format!("must be at least {}, found {text}", format_size(min)),
            None => format!("{text:?} is not a size"),
        };
        self.report_help(
            node,
            message,
            r#"a whole number with a unit, such as "512MiB" or "2GiB""#,
        );
        None
    }

    /// Reads a duration string within `range`.
    pub(crate) fn duration(
        &self,
        node: &TomlNode,
        range: RangeInclusive<Duration>,
    ) -> Option<Duration> {
        let text = match node.value {
            NodeValue::String(_) => self.string(node)?,
            _ => {
                let message = format!("must be a duration, found {}", node.kind());
                self.report_help(node, message, DURATION_HELP);
                return None;
            }
        };
        self.duration_text(node, &text, range)
    }

    /// Parses `text`, a part of `node`'s string, as a duration within `range`.
    pub(crate) fn duration_text(
        &self,
        node: &TomlNode,
        text: &str,
        range: RangeInclusive<Duration>,
    ) -> Option<Duration> {
        let Some(duration) = parse_duration(text) else {
            self.report_help(node, format!("{text:?} is not a duration"), DURATION_HELP);
            return None;
        };
        if range.contains(&duration) {
            return Some(duration);
        }
        let min = format_duration(*range.start());
        let max = format_duration(*range.end());
        self.report(node, format!("must be {min} to {max}, found {text:?}"));
        None
    }
}

const DURATION_HELP: &str = r#"a number with its unit, such as "250ms", "5s", "1m30s" or "1h""#;
const RUNTIME_REFERENCE_HELP: &str =
    "runtime references are allowed only in run and env; write $${ for a literal ${";
pub(crate) const ESCAPE_HELP: &str = "write $${ for a literal ${";

/// Returns the items of a list, or else the node itself.
pub(crate) fn one_or_many(node: &TomlNode) -> &[TomlNode] {
    node.as_array().unwrap_or(std::slice::from_ref(node))
}

/// Formats `label: a, b` or `label: none`.
pub(crate) fn labeled_list<T: AsRef<str>>(
    label: &str,
    words: impl IntoIterator<Item = T>,
) -> String {
    let mut out = format!("{label}: ");
    for (index, word) in words.into_iter().enumerate() {
        out.push_str(if index == 0 { "" } else { ", " });
        out.push_str(word.as_ref());
    }
    if out.ends_with(": ") {
        out.push_str("none");
    }
    out
}

/// Sorts problems by position and removes duplicates.
pub(crate) fn sort_and_dedup(problems: &mut Vec<TomlProblem>) {
    problems.sort_by_key(|problem| (problem.span.start, problem.span.end));
    problems.dedup();
}

//! Parses overlay files: one TOML document per bug, named after its id.

use std::fs;
use std::path::Path;

use toml_edit::{Document, Item, Table};

use crate::{BugId, OverlayError, OverlayErrorKind};

/// A known bug, defined as a patch to the source.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Overlay {
    pub id: String,
    pub description: String,
    /// The project that had the bug; empty if unknown.
    pub source: String,
    /// Difficulty of detection: `E`, `M` or `H`.
    pub tier: char,
    /// The kinds of oracle expected to detect the bug.
    pub oracles: String,
    /// The `[[place]]` tables; never empty.
    pub replacements: Vec<CodeReplacement>,
    /// Supporting code that the replacements need.
    pub additions: Vec<CodeAddition>,
    /// If the bug has no effect in Synod, the reason.
    pub harmless_reason: Option<String>,
}

/// Code that a bug inserts unconditionally, such as a field, its initializer or a function.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CodeAddition {
    /// Relative to the workspace root.
    pub path: String,
    /// A unique snippet to insert after. `None` appends to the file.
    pub after: Option<String>,
    pub text: String,
}

/// A source snippet and its buggy version.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CodeReplacement {
    /// Relative to the workspace root.
    pub path: String,
    /// A unique enclosing snippet, needed if `original` is not unique.
    pub within: Option<String>,
    /// An expression or whole statements. The overlay file's key is `right`.
    pub original: String,
    /// The code with the bug. The overlay file's key is `wrong`.
    pub mutated: String,
}

/// Reads all overlays in `dir`, sorted by id.
///
/// # Errors
/// Fails if a file is unreadable or invalid.
pub fn read_all(dir: &Path) -> Result<Vec<Overlay>, OverlayError> {
    let unreadable = |id: &str, error| OverlayError {
        id: id.to_owned(),
        problem: OverlayErrorKind::Unreadable(error),
    };
    let mut overlays = Vec::new();
    for entry in fs::read_dir(dir).map_err(|error| unreadable("*", error))? {
        let path = entry.map_err(|error| unreadable("*", error))?.path();
        if path.extension().is_none_or(|extension| extension != "toml") {
            continue;
        }
        let id = path.file_stem().unwrap_or_default().to_string_lossy().into_owned();
        let text = fs::read_to_string(&path).map_err(|error| unreadable(&id, error))?;
        overlays.push(Overlay::parse(&id, &text)?);
    }
    overlays.sort_by_key(|overlay| BugId::parse(&overlay.id));
    Ok(overlays)
}

impl Overlay {
    /// Parses one overlay file.
    ///
    /// # Errors
    /// Fails if `id` or `text` is invalid.
    pub fn parse(id: &str, text: &str) -> Result<Self, OverlayError> {
        parse(id, text).map_err(|problem| OverlayError { id: id.to_owned(), problem })
    }
}

fn parse(id: &str, text: &str) -> Result<Overlay, OverlayErrorKind> {
    BugId::parse(id).ok_or(OverlayErrorKind::InvalidName)?;
    let document = Document::parse(text).map_err(OverlayErrorKind::Toml)?;
    let table = document.as_table();
    reject_unknown_keys(table, &["what", "source", "tier", "oracles", "harmless", "place", "add"])?;
    let tier = match optional(table, "tier").as_deref() {
        None | Some("M") => 'M',
        Some("E") => 'E',
        Some("H") => 'H',
        Some(_) => return Err(OverlayErrorKind::InvalidTier),
    };
    let replacements = table.get("place").and_then(Item::as_array_of_tables);
    let replacements = replacements.ok_or(OverlayErrorKind::MissingKey("[[place]]"))?;
    let additions = table.get("add").map(|item| item.as_array_of_tables());
    let additions = additions
        .map(|tables| tables.ok_or(OverlayErrorKind::MissingKey("[[add]]")))
        .transpose()?;
    Ok(Overlay {
        id: id.to_owned(),
        description: required(table, "what")?,
        source: optional(table, "source").unwrap_or_default(),
        tier,
        oracles: optional(table, "oracles").unwrap_or_default(),
        replacements: replacements.iter().map(parse_replacement).collect::<Result<_, _>>()?,
        additions: additions.into_iter().flatten().map(parse_addition).collect::<Result<_, _>>()?,
        harmless_reason: optional(table, "harmless"),
    })
}

fn parse_addition(table: &Table) -> Result<CodeAddition, OverlayErrorKind> {
    reject_unknown_keys(table, &["path", "after", "text"])?;
    Ok(CodeAddition {
        path: required(table, "path")?,
        after: optional(table, "after"),
        text: required(table, "text")?,
    })
}

fn parse_replacement(table: &Table) -> Result<CodeReplacement, OverlayErrorKind> {
    reject_unknown_keys(table, &["path", "within", "right", "wrong"])?;
    let original = required(table, "right")?.trim().to_owned();
    if original.is_empty() {
        return Err(OverlayErrorKind::MissingKey("right"));
    }
    Ok(CodeReplacement {
        path: required(table, "path")?,
        within: optional(table, "within"),
        original,
        mutated: required(table, "wrong")?.trim().to_owned(),
    })
}

fn reject_unknown_keys(table: &Table, known: &[&str]) -> Result<(), OverlayErrorKind> {
    match table.iter().find(|(key, _)| !known.contains(key)) {
        Some((key, _)) => Err(OverlayErrorKind::UnknownKey(key.to_owned())),
        None => Ok(()),
    }
}

fn required(table: &Table, key: &'static str) -> Result<String, OverlayErrorKind> {
    optional(table, key).ok_or(OverlayErrorKind::MissingKey(key))
}

fn optional(table: &Table, key: &str) -> Option<String> {
    table.get(key).and_then(Item::as_str).map(str::to_owned)
}

#[cfg(test)]
mod tests {
    use super::*;

    const VALID: &str = "
what = 'a vote is forgotten'
source = 'somebody #7'
tier = 'E'
oracles = 'I'

[[place]]
path = 'crates/core/raft/src/raft.rs'
right = 'self.vote'
wrong = 'None'
";

    fn parse_error(id: &str, text: &str) -> String {
        Overlay::parse(id, text).expect_err("invalid overlay").to_string()
    }

    #[test]
    fn parses_overlay() {
        let overlay = Overlay::parse("R64", VALID).expect("valid overlay");
        assert_eq!((overlay.id.as_str(), overlay.tier), ("R64", 'E'));
        assert_eq!((overlay.source.as_str(), overlay.oracles.as_str()), ("somebody #7", "I"));
        let replacement = &overlay.replacements[0];
        assert_eq!(
            (replacement.original.as_str(), replacement.mutated.as_str()),
            ("self.vote", "None")
        );
        assert_eq!(replacement.within, None);
    }

    #[test]
    fn rejects_invalid_overlays() {
        let error_for = |from, to| parse_error("R64", &VALID.replace(from, to));
        assert_eq!(
            error_for("what =", "why ="),
            "crates/sim/lab/overlays/R64.toml: unknown key `why`; see docs/internals/extending.md"
        );
        assert!(
            error_for("what = 'a vote is forgotten'", "")
                .ends_with("`what` is missing or is not a string")
        );
        assert!(error_for("[[place]]", "[place]").contains("`[[place]]` is missing"));
        assert!(error_for("'self.vote'", "' '").contains("`right` is missing"));
        assert!(error_for("tier = 'E'", "tier = 'X'").ends_with("`tier` must be E, M or H"));
        assert!(parse_error("vote", VALID).ends_with("such as R64"));
        assert!(parse_error("R64", "what = ").contains("R64.toml: TOML parse error"));
    }
}

//! The files: one TOML document for each bug, named after its number.

use std::fs;
use std::path::Path;

use toml_edit::{Document, Item, Table};

use crate::{Number, OverlayError, Problem};

/// A known bug that stands in no source file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Overlay {
    /// Its number in the catalogue.
    pub id: String,
    /// What is wrong, in one line.
    pub what: String,
    /// Who had it; empty where nobody is known.
    pub source: String,
    /// How hard it is to find: `E`, `M` or `H`.
    pub tier: char,
    /// Which kinds of oracle should see it.
    pub oracles: String,
    /// Where it is; at least one.
    pub places: Vec<Place>,
    /// What the code at those places needs beside the code that is there.
    pub additions: Vec<Addition>,
    /// Why the bug has no effect in our code, if it has none.
    pub harmless: Option<String>,
}

/// Text that a bug adds to a file, behind no switch: a field, its first value, a function.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Addition {
    /// The file, from the top of the tree.
    pub path: String,
    /// The text that it follows, which occurs once. Without one, it goes to the end of the file.
    pub after: Option<String>,
    pub text: String,
}

/// A text in a source file, and what the bug makes of it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Place {
    /// The file, from the top of the tree.
    pub path: String,
    /// A longer text that occurs once, where `right` alone does not.
    pub within: Option<String>,
    /// The code as it is: an expression, or whole statements.
    pub right: String,
    /// The code with the bug.
    pub wrong: String,
}

/// All overlays of a folder, by number.
///
/// # Errors
/// When a file is no overlay.
pub fn read_all(folder: &Path) -> Result<Vec<Overlay>, OverlayError> {
    let unreadable =
        |id: &str, error| OverlayError { id: id.to_owned(), problem: Problem::Unreadable(error) };
    let mut overlays = Vec::new();
    for entry in fs::read_dir(folder).map_err(|error| unreadable("*", error))? {
        let path = entry.map_err(|error| unreadable("*", error))?.path();
        if path.extension().is_none_or(|extension| extension != "toml") {
            continue;
        }
        let id = path.file_stem().unwrap_or_default().to_string_lossy().into_owned();
        let text = fs::read_to_string(&path).map_err(|error| unreadable(&id, error))?;
        overlays.push(Overlay::parse(&id, &text)?);
    }
    overlays.sort_by_key(|overlay| Number::parse(&overlay.id));
    Ok(overlays)
}

impl Overlay {
    /// Reads one file.
    ///
    /// # Errors
    /// When it is no overlay.
    pub fn parse(id: &str, text: &str) -> Result<Self, OverlayError> {
        parse(id, text).map_err(|problem| OverlayError { id: id.to_owned(), problem })
    }
}

fn parse(id: &str, text: &str) -> Result<Overlay, Problem> {
    Number::parse(id).ok_or(Problem::Name)?;
    let document = Document::parse(text).map_err(Problem::Toml)?;
    let table = document.as_table();
    know_all(table, &["what", "source", "tier", "oracles", "harmless", "place", "add"])?;
    let tier = match optional(table, "tier").as_deref() {
        None | Some("M") => 'M',
        Some("E") => 'E',
        Some("H") => 'H',
        Some(_) => return Err(Problem::Tier),
    };
    let places = table.get("place").and_then(Item::as_array_of_tables);
    let places = places.ok_or(Problem::Missing("[[place]]"))?;
    let additions = table.get("add").map(|item| item.as_array_of_tables());
    let additions =
        additions.map(|tables| tables.ok_or(Problem::Missing("[[add]]"))).transpose()?;
    Ok(Overlay {
        id: id.to_owned(),
        what: required(table, "what")?,
        source: optional(table, "source").unwrap_or_default(),
        tier,
        oracles: optional(table, "oracles").unwrap_or_default(),
        places: places.iter().map(parse_place).collect::<Result<_, _>>()?,
        additions: additions.into_iter().flatten().map(parse_addition).collect::<Result<_, _>>()?,
        harmless: optional(table, "harmless"),
    })
}

fn parse_addition(table: &Table) -> Result<Addition, Problem> {
    know_all(table, &["path", "after", "text"])?;
    Ok(Addition {
        path: required(table, "path")?,
        after: optional(table, "after"),
        text: required(table, "text")?,
    })
}

fn parse_place(table: &Table) -> Result<Place, Problem> {
    know_all(table, &["path", "within", "right", "wrong"])?;
    let right = required(table, "right")?.trim().to_owned();
    if right.is_empty() {
        return Err(Problem::Missing("right"));
    }
    Ok(Place {
        path: required(table, "path")?,
        within: optional(table, "within"),
        right,
        wrong: required(table, "wrong")?.trim().to_owned(),
    })
}

fn know_all(table: &Table, known: &[&str]) -> Result<(), Problem> {
    match table.iter().find(|(key, _)| !known.contains(key)) {
        Some((key, _)) => Err(Problem::Unknown(key.to_owned())),
        None => Ok(()),
    }
}

fn required(table: &Table, key: &'static str) -> Result<String, Problem> {
    optional(table, key).ok_or(Problem::Missing(key))
}

fn optional(table: &Table, key: &str) -> Option<String> {
    table.get(key).and_then(Item::as_str).map(str::to_owned)
}

#[cfg(test)]
mod tests {
    use super::*;

    const WHOLE: &str = "
what = 'a vote is forgotten'
source = 'somebody #7'
tier = 'E'
oracles = 'I'

[[place]]
path = 'crates/core/raft/src/raft.rs'
right = 'self.vote'
wrong = 'None'
";

    fn problem(id: &str, text: &str) -> String {
        Overlay::parse(id, text).expect_err("it is no overlay").to_string()
    }

    #[test]
    fn what_a_file_says_is_read() {
        let overlay = Overlay::parse("R64", WHOLE).expect("it is an overlay");
        assert_eq!((overlay.id.as_str(), overlay.tier), ("R64", 'E'));
        assert_eq!((overlay.source.as_str(), overlay.oracles.as_str()), ("somebody #7", "I"));
        let place = &overlay.places[0];
        assert_eq!((place.right.as_str(), place.wrong.as_str()), ("self.vote", "None"));
        assert_eq!(place.within, None);
    }

    #[test]
    fn what_is_wrong_with_a_file_is_told_with_its_name() {
        let of = |from, to| problem("R64", &WHOLE.replace(from, to));
        assert_eq!(
            of("what =", "why ="),
            "crates/sim/lab/overlays/R64.toml: `why` is no key of an overlay; see docs/lab.md"
        );
        assert!(
            of("what = 'a vote is forgotten'", "").ends_with("`what` is missing, or is no text")
        );
        assert!(of("[[place]]", "[place]").contains("`[[place]]` is missing"));
        assert!(of("'self.vote'", "' '").contains("`right` is missing"));
        assert!(of("tier = 'E'", "tier = 'X'").ends_with("`tier` must be E, M or H"));
        assert!(problem("vote", WHOLE).ends_with("such as R64"));
        assert!(problem("R64", "what = ").contains("R64.toml: TOML parse error"));
    }
}

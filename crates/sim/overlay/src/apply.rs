//! Applies overlays to source text.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::fmt::Write;
use std::ops::Range;

use crate::switch::pack;
use crate::{CodeAddition, CodeReplacement, Overlay, OverlayError, OverlayErrorKind};

/// Prepended to each patched file, because a bug may leave a variable unused or code unreachable.
const ALLOW_WARNINGS: &str = "#![allow(warnings)] ";
/// The crate root that the switch module is appended to.
const BASE_CRATE_ROOT: &str = "crates/core/base/src/lib.rs";
/// The binary that selects a bug.
const MUTANTS_BINARY: &str = "crates/sim/lab/src/bin/mutants.rs";

/// One bug's edit of a byte range. An insertion has an empty range.
#[derive(Debug)]
struct SourceEdit<'a> {
    range: Range<usize>,
    id: &'a str,
    text: &'a str,
}

/// Applies all overlays and returns the patched files by path. `read` returns a source file by
/// path. Each patched file contains the original code and every bug behind its switch.
///
/// # Errors
/// Fails with one error for each edit that does not match the source.
pub fn apply(
    overlays: &[Overlay],
    read: impl Fn(&str) -> Option<String>,
) -> Result<BTreeMap<String, String>, Vec<OverlayError>> {
    let mut errors = Vec::new();
    let mut edits: BTreeMap<&str, Vec<SourceEdit<'_>>> = BTreeMap::new();
    for overlay in overlays {
        let id = overlay.id.as_str();
        let replacements = overlay
            .replacements
            .iter()
            .map(|edit| (&edit.path, find_replacement(edit, &read), &edit.mutated));
        let additions = overlay
            .additions
            .iter()
            .map(|edit| (&edit.path, find_insertion_point(edit, &read), &edit.text));
        for (path, found, text) in replacements.chain(additions) {
            match found {
                Ok(range) => edits.entry(path).or_default().push(SourceEdit { range, id, text }),
                Err(problem) => errors.push(OverlayError { id: id.to_owned(), problem }),
            }
        }
    }
    for (path, edits) in &mut edits {
        // At the same offset, sort insertions first, then outer replacements before nested ones.
        edits.sort_by_key(|SourceEdit { range, .. }| {
            (range.start, !range.is_empty(), Reverse(range.end))
        });
        errors.extend(overlaps(path, edits));
    }
    if !errors.is_empty() {
        return Err(errors);
    }
    let mut patched: BTreeMap<String, String> = BTreeMap::new();
    for (path, edits) in &edits {
        let text = read(path).expect("file was read above");
        patched.insert(
            (*path).to_owned(),
            format!("{ALLOW_WARNINGS}{}", render(&text, 0..text.len(), edits)),
        );
    }
    patched.extend(wire_switch(read));
    Ok(patched)
}

/// Changes the output of [`apply`] so that bug `id` is on from the start, for binaries that do not
/// select one.
pub fn switch_on(patched: &mut BTreeMap<String, String>, id: &str) {
    if let Some(base) = patched.get_mut(BASE_CRATE_ROOT) {
        *base = base.replace("AtomicU64::new(0)", &format!("AtomicU64::new({})", pack(id)));
    }
}

/// Returns the patched files that let the core crates and the `mutants` binary share one switch.
fn wire_switch(read: impl Fn(&str) -> Option<String>) -> impl Iterator<Item = (String, String)> {
    let switch =
        include_str!("switch.rs").replace("HAS_MUTANTS: bool = false", "HAS_MUTANTS: bool = true");
    let base = read(BASE_CRATE_ROOT).map(|text| format!("{text}\npub mod switch {{\n{switch}}}\n"));
    let program = read(MUTANTS_BINARY)
        .map(|text| text.replace("synod_overlay::switch", "synod_base::switch"));
    let files = [(BASE_CRATE_ROOT, base), (MUTANTS_BINARY, program)];
    files.into_iter().filter_map(|(path, text)| Some((path.to_owned(), text?)))
}

/// Reads a source file, and checks that it belongs to a crate that the lab runs.
fn read_source(
    path: &str,
    read: impl Fn(&str) -> Option<String>,
) -> Result<String, OverlayErrorKind> {
    let text = read(path).ok_or_else(|| OverlayErrorKind::FileNotFound(path.to_owned()))?;
    let package = path.split_once("/src/").map_or("", |(package, _)| package);
    let manifest = read(&format!("{package}/Cargo.toml")).unwrap_or_default();
    if !package.starts_with("crates/core/") || !manifest.contains("synod-base") {
        return Err(OverlayErrorKind::UnsupportedCrate(path.to_owned()));
    }
    Ok(text)
}

fn find_replacement(
    replacement: &CodeReplacement,
    read: impl Fn(&str) -> Option<String>,
) -> Result<Range<usize>, OverlayErrorKind> {
    let path = &replacement.path;
    let text = read_source(path, read)?;
    let Some(within) = &replacement.within else {
        return find_once("right", &replacement.original, &text, path);
    };
    let outer = find_once("within", within, &text, path)?;
    let inner = find_once("right", &replacement.original, &text[outer.clone()], "`within`")?;
    Ok(outer.start + inner.start..outer.start + inner.end)
}

fn find_insertion_point(
    addition: &CodeAddition,
    read: impl Fn(&str) -> Option<String>,
) -> Result<Range<usize>, OverlayErrorKind> {
    let text = read_source(&addition.path, read)?;
    let offset = match &addition.after {
        Some(after) => find_once("after", after, &text, &addition.path)?.end,
        None => text.len(),
    };
    Ok(offset..offset)
}

/// Finds the only occurrence of `snippet`. Ignores whitespace, so that overlays survive
/// reformatting.
fn find_once(
    key: &'static str,
    snippet: &str,
    text: &str,
    path: &str,
) -> Result<Range<usize>, OverlayErrorKind> {
    let strip_whitespace = |text: &str| text.split_ascii_whitespace().collect::<String>();
    let (snippet, stripped_text) = (strip_whitespace(snippet), strip_whitespace(text));
    let offsets: Vec<usize> =
        (0..text.len()).filter(|offset| !text.as_bytes()[*offset].is_ascii_whitespace()).collect();
    let mut found = stripped_text.match_indices(&snippet).filter(|_| !snippet.is_empty());
    match (found.next(), found.count()) {
        (None, _) => Err(OverlayErrorKind::SnippetNotFound { key, path: path.to_owned() }),
        (Some((start, _)), 0) => Ok(offsets[start]..offsets[start + snippet.len() - 1] + 1),
        (_, more) => {
            Err(OverlayErrorKind::Ambiguous { key, count: more + 1, path: path.to_owned() })
        }
    }
}

/// Returns an error for each edit that starts inside another and ends outside it.
fn overlaps(path: &str, edits: &[SourceEdit<'_>]) -> Vec<OverlayError> {
    let overlap_error = |(index, edit): (usize, &SourceEdit<'_>)| {
        let Range { start, end } = edit.range;
        let other =
            edits[..index].iter().find(|other| (start + 1..end).contains(&other.range.end))?;
        let problem =
            OverlayErrorKind::Overlap { other: other.id.to_owned(), path: path.to_owned() };
        Some(OverlayError { id: edit.id.to_owned(), problem })
    };
    edits.iter().enumerate().filter_map(overlap_error).collect()
}

/// Renders `text[span]` with `edits`, which must be sorted and lie within `span`.
fn render(text: &str, span: Range<usize>, mut edits: &[SourceEdit<'_>]) -> String {
    let mut patched = String::new();
    let mut copied_end = span.start;
    while let Some((SourceEdit { range, id, text: new }, rest)) = edits.split_first() {
        patched.push_str(&text[copied_end..range.start]);
        let nested_edits;
        (nested_edits, edits) =
            rest.split_at(rest.partition_point(|next| next.range.start < range.end));
        if range.is_empty() {
            write!(patched, "\n{new}\n")
        } else {
            let original = render(text, range.clone(), nested_edits);
            // Without parentheses, an `if` at the start of a statement would end the expression.
            let is_statement = text[range.clone()].ends_with([';', '}']);
            let (open, close) = if is_statement { ("", "") } else { ("(", ")") };
            write!(
                patched,
                "{open}if synod_base::switch::is_on({id:?}) {{\n\
                 {new}\n\
                 }} else {{\n\
                 {original}\n\
                 }}{close}"
            )
        }
        .expect("writing to a String cannot fail");
        copied_end = range.end;
    }
    patched + &text[copied_end..span.end]
}

#[cfg(test)]
mod tests {
    use super::*;

    const PATH: &str = "crates/core/raft/src/vote.rs";

    /// Reads from a small fake workspace.
    fn read(path: &str) -> Option<String> {
        let text = match path {
            PATH => {
                "fn grant() {\n    keep(vote);\n    is_free && is_new\n}\nfn lose() { keep(1) }\n"
            }
            BASE_CRATE_ROOT => "mod id;\n",
            MUTANTS_BINARY => "use synod_overlay::switch;",
            "crates/core/raft/Cargo.toml" | "crates/engine/net/Cargo.toml" => "synod-base = 1",
            "crates/core/routing/Cargo.toml" => "http = 1",
            "crates/core/routing/src/a.rs" | "crates/engine/net/src/a.rs" => "a",
            _ => return None,
        };
        Some(text.to_owned())
    }

    fn bug(id: &str, path: &str, original: &str, mutated: &str) -> Overlay {
        let text = format!(
            "what = 'it'\n[[place]]\npath = '{path}'\nright = '{original}'\nwrong = '{mutated}'"
        );
        Overlay::parse(id, &text).expect("valid overlay")
    }

    fn apply_error(overlays: &[Overlay]) -> String {
        let errors = apply(overlays, read).expect_err("overlay must not apply");
        assert_eq!(errors.len(), 1, "{errors:?}");
        errors[0].to_string()
    }

    #[test]
    fn wraps_each_bug_in_switch() {
        let bugs = [
            bug("R2", PATH, "keep(vote);", ""),
            bug("R3", PATH, "is_free && is_new", "is_new"),
            bug("R4", PATH, "is_free && is_new", "true"),
        ];
        let patched = apply(&bugs, read).expect("overlays apply");
        let squeezed = patched[PATH].split_whitespace().collect::<Vec<_>>().join(" ");
        assert_eq!(
            squeezed,
            "#![allow(warnings)] fn grant() { if synod_base::switch::is_on(\"R2\") { } else { keep(vote); } \
             (if synod_base::switch::is_on(\"R3\") { is_new } else { (if synod_base::switch::is_on(\"R4\") { true } \
             else { is_free && is_new }) }) } fn lose() { keep(1) }"
        );
    }

    #[test]
    fn wires_shared_switch() {
        let patched = apply(&[], read).expect("empty list applies");
        assert!(
            patched[BASE_CRATE_ROOT].starts_with("mod id;\n\npub mod switch {"),
            "{}",
            patched[BASE_CRATE_ROOT]
        );
        assert!(patched[BASE_CRATE_ROOT].contains("pub const HAS_MUTANTS: bool = true;"));
        assert_eq!(patched[MUTANTS_BINARY], "use synod_base::switch;");
    }

    #[test]
    fn applies_insertions_and_nested_edits() {
        let text = format!(
            "what = 'it'\n[[place]]\npath = '{PATH}'\nright = 'vote'\nwrong = 'old()'\n\
             [[add]]\npath = '{PATH}'\nafter = 'keep( vote );'\ntext = 'note();'\n\
             [[add]]\npath = '{PATH}'\ntext = 'fn old() {{}}'"
        );
        let inner = Overlay::parse("R2a", &text).expect("valid overlay");
        let patched =
            apply(&[inner, bug("R3", PATH, "keep(vote);", "")], read).expect("overlays apply");
        assert_eq!(
            patched[PATH].split_whitespace().collect::<Vec<_>>().join(" "),
            "#![allow(warnings)] fn grant() { if synod_base::switch::is_on(\"R3\") { } else { \
             keep((if synod_base::switch::is_on(\"R2a\") { old() } else { vote })); } note(); \
             is_free && is_new } fn lose() { keep(1) } fn old() {}"
        );
    }

    #[test]
    fn within_disambiguates_snippet() {
        let mut bug = bug("R2", PATH, "keep(", "lose(");
        assert!(
            apply_error(&[bug.clone()])
                .contains("`right` occurs 2 times in crates/core/raft/src/vote.rs")
        );
        bug.replacements[0].within = Some("{ keep(1)".to_owned());
        let patched = apply(&[bug], read).expect("overlay applies");
        assert!(
            patched[PATH].contains("fn lose() { (if synod_base::switch::is_on(\"R2\")"),
            "{}",
            patched[PATH]
        );
    }

    #[test]
    fn errors_name_file_and_fix() {
        let error_for = |path, original| apply_error(&[bug("R2", path, original, "")]);
        let not_found_error = error_for(PATH, "keep(votes)");
        assert!(
            not_found_error
                .starts_with("crates/sim/lab/overlays/R2.toml: `right` does not occur in"),
            "{not_found_error}"
        );
        assert!(
            error_for("crates/core/raft/src/gone.rs", "a")
                .contains("crates/core/raft/src/gone.rs not found")
        );
        for path in ["crates/core/routing/src/a.rs", "crates/engine/net/src/a.rs"] {
            assert!(error_for(path, "a").contains("no seed would find the bug"));
        }
        let pair = [bug("R2", PATH, "is_free &&", ""), bug("R3", PATH, "&& is_new", "")];
        assert!(apply_error(&pair).contains("R3.toml: its `right` and that of R2 overlap"));
    }
}

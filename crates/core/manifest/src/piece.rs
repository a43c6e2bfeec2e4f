//! Splits text into literals and `${...}` references.
//!
//! Dollars mean something only right before a brace. There, two dollars are one that is meant
//! literally: `$${x}` is the text `${x}`, and `$$${x}` is a dollar and a reference. `$HOME` and
//! `$$` stay as they are.

/// A part of a text.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Piece {
    Literal(String),
    /// What stands between `${` and `}`.
    Reference(String),
}

/// Cuts text at its references. `None` when one is never closed.
pub(crate) fn split_references(text: &str) -> Option<Vec<Piece>> {
    let mut pieces = Vec::new();
    let mut literal = String::new();
    let mut rest = text;
    while let Some(at) = rest.find('$') {
        let count = rest[at..].bytes().take_while(|byte| *byte == b'$').count();
        let (dollars, after) = rest.split_at(at + count);
        if !after.starts_with('{') {
            literal.push_str(dollars);
            rest = after;
            continue;
        }
        literal.push_str(&dollars[..at + count / 2]);
        rest = after;
        if count % 2 == 1 {
            let end = after.find('}')?;
            pieces.push(Piece::Literal(std::mem::take(&mut literal)));
            pieces.push(Piece::Reference(after[1..end].to_owned()));
            rest = &after[end + 1..];
        }
    }
    literal.push_str(rest);
    pieces.push(Piece::Literal(literal));
    Some(pieces)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use synod_spec::{Segment, Template};

    use super::*;

    fn check(text: &str, expect: &str) {
        let pieces = split_references(text).unwrap();
        let shown: Vec<String> = pieces
            .iter()
            .filter(|piece| **piece != Piece::Literal(String::new()))
            .map(|piece| match piece {
                Piece::Literal(literal) => literal.clone(),
                Piece::Reference(reference) => format!("<{reference}>"),
            })
            .collect();
        assert_eq!(shown.join("|"), expect, "{text:?}");
    }

    #[test]
    fn references_are_found_and_escapes_kept() {
        check("", "");
        check("a${b.c}d", "a|<b.c>|d");
        check("${a}${b}", "<a>|<b>");
        check("$HOME and $$ and {x}", "$HOME and $$ and {x}");
        check("$${HOME}", "${HOME}");
        check("$$${a}", "$|<a>");
        check("$$$${a}", "$${a}");
        check("a$b${c}", "a$b|<c>");
        assert_eq!(split_references("a ${b"), None);
    }

    proptest! {
        #[test]
        fn any_literal_survives_printing(text in "[a${}]{0,12}", tail in any::<bool>()) {
            let mut template = Template::literal(&text);
            if tail {
                template.segments.push(Segment::AppName);
            }
            let mut read = Template::default();
            for piece in split_references(&template.to_string()).unwrap() {
                match piece {
                    Piece::Literal(literal) => read.push_literal(&literal),
                    Piece::Reference(reference) => {
                        prop_assert_eq!(reference, "app.name");
                        read.segments.push(Segment::AppName);
                    }
                }
            }
            prop_assert_eq!(read, template);
        }
    }
}

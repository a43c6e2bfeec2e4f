//! Splits text into literals and `${...}` references.
//!
//! `$` is special only directly before `{`. There, `$$` is a literal `$`: `$${x}` is the text
//! `${x}`, and `$$${x}` is a `$` and a reference. `$HOME` and `$$` are unchanged.

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum TextPiece {
    Literal(String),
    /// The text between `${` and `}`.
    Reference(String),
}

/// Splits `text` at its references. Returns `None` if a reference is not closed.
pub(crate) fn split_references(text: &str) -> Option<Vec<TextPiece>> {
    let mut pieces = Vec::new();
    let mut literal = String::new();
    let mut rest = text;
    while let Some(index) = rest.find('$') {
        let count = rest[index..].bytes().take_while(|byte| *byte == b'$').count();
        let (dollars, after) = rest.split_at(index + count);
        if !after.starts_with('{') {
            literal.push_str(dollars);
            rest = after;
            continue;
        }
        literal.push_str(&dollars[..index + count / 2]);
        rest = after;
        if count % 2 == 1 {
            let end = after.find('}')?;
            pieces.push(TextPiece::Literal(std::mem::take(&mut literal)));
            pieces.push(TextPiece::Reference(after[1..end].to_owned()));
            rest = &after[end + 1..];
        }
    }
    literal.push_str(rest);
    pieces.push(TextPiece::Literal(literal));
    Some(pieces)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use synod_spec::{Template, TemplateSegment};

    use super::*;

    fn check(text: &str, expect: &str) {
        let pieces = split_references(text).unwrap();
        let rendered: Vec<String> = pieces
            .iter()
            .filter(|piece| **piece != TextPiece::Literal(String::new()))
            .map(|piece| match piece {
                TextPiece::Literal(literal) => literal.clone(),
                TextPiece::Reference(reference) => format!("<{reference}>"),
            })
            .collect();
        assert_eq!(rendered.join("|"), expect, "{text:?}");
    }

    #[test]
    fn splits_references_and_escapes() {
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
        fn literals_round_trip(text in "[a${}]{0,12}", ends_with_reference in any::<bool>()) {
            let mut template = Template::literal(&text);
            if ends_with_reference {
                template.segments.push(TemplateSegment::AppName);
            }
            let mut parsed = Template::default();
            for piece in split_references(&template.to_string()).unwrap() {
                match piece {
                    TextPiece::Literal(literal) => parsed.push_literal(&literal),
                    TextPiece::Reference(reference) => {
                        prop_assert_eq!(reference, "app.name");
                        parsed.segments.push(TemplateSegment::AppName);
                    }
                }
            }
            prop_assert_eq!(parsed, template);
        }
    }
}

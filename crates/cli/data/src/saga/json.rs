//! JSON laid out anew without reading its values, so that numbers keep all their digits.

use serde_json::value::RawValue;

/// The characters that mean something, and whether each is outside of a text.
fn marks(json: &RawValue) -> impl Iterator<Item = (char, bool)> {
    let (mut is_text, mut is_escaped) = (false, false);
    json.get().chars().filter_map(move |mark| {
        let is_outside = !is_text;
        is_text ^= mark == '"' && !is_escaped;
        is_escaped = mark == '\\' && !is_escaped;
        (!is_outside || !mark.is_ascii_whitespace()).then_some((mark, is_outside))
    })
}

/// In one line.
pub(super) fn compact(json: &RawValue) -> String {
    marks(json).map(|(mark, _)| mark).collect()
}

/// With a line for each value.
pub(super) fn indented(json: &RawValue) -> String {
    let (mut text, mut depth, mut has_opened) = (String::new(), 0_usize, false);
    for (mark, is_outside) in marks(json) {
        let closes = is_outside && matches!(mark, ']' | '}');
        depth -= usize::from(closes);
        // What is empty stays in its line.
        if has_opened != closes {
            text += &format!("\n{}", "  ".repeat(depth));
        }
        text.push(mark);
        has_opened = is_outside && matches!(mark, '[' | '{');
        depth += usize::from(has_opened);
        match mark {
            ',' if is_outside => text += &format!("\n{}", "  ".repeat(depth)),
            ':' if is_outside => text.push(' '),
            _ => {}
        }
    }
    text
}

#[cfg(test)]
mod tests {
    use serde_json::Value;

    use super::*;

    #[test]
    fn json_is_laid_out_as_the_library_does_it() {
        let text = r#"{ "a": [1, {}, [ ], {"b": "x \\"}],"c\" ,:{" : null }"#;
        let json: Box<RawValue> = serde_json::from_str(text).unwrap();
        let value: Value = serde_json::from_str(text).unwrap();
        assert_eq!(compact(&json), value.to_string());
        assert_eq!(indented(&json), serde_json::to_string_pretty(&value).unwrap());
    }
}

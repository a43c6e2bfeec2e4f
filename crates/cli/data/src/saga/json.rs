//! Reformats JSON without parsing its values, so that numbers keep their precision.

use serde_json::value::RawValue;

/// Yields each character except insignificant whitespace, and whether it is outside a string.
fn significant_chars(json: &RawValue) -> impl Iterator<Item = (char, bool)> {
    let (mut in_string, mut is_escaped) = (false, false);
    json.get().chars().filter_map(move |ch| {
        let outside_string = !in_string;
        in_string ^= ch == '"' && !is_escaped;
        is_escaped = ch == '\\' && !is_escaped;
        (!outside_string || !ch.is_ascii_whitespace()).then_some((ch, outside_string))
    })
}

/// Formats `json` on one line.
pub(super) fn compact(json: &RawValue) -> String {
    significant_chars(json).map(|(ch, _)| ch).collect()
}

/// Formats `json` with one value per line.
pub(super) fn pretty(json: &RawValue) -> String {
    let (mut text, mut depth, mut has_opened) = (String::new(), 0_usize, false);
    for (ch, outside_string) in significant_chars(json) {
        let closes = outside_string && matches!(ch, ']' | '}');
        depth -= usize::from(closes);
        // Empty arrays and objects stay on one line.
        if has_opened != closes {
            text += &format!("\n{}", "  ".repeat(depth));
        }
        text.push(ch);
        has_opened = outside_string && matches!(ch, '[' | '{');
        depth += usize::from(has_opened);
        match ch {
            ',' if outside_string => text += &format!("\n{}", "  ".repeat(depth)),
            ':' if outside_string => text.push(' '),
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
    fn matches_serde_json_formatting() {
        let text = r#"{ "a": [1, {}, [ ], {"b": "x \\"}],"c\" ,:{" : null }"#;
        let json: Box<RawValue> = serde_json::from_str(text).unwrap();
        let value: Value = serde_json::from_str(text).unwrap();
        assert_eq!(compact(&json), value.to_string());
        assert_eq!(pretty(&json), serde_json::to_string_pretty(&value).unwrap());
    }
}

//! Writes JSON values as block-style YAML.

use std::fmt::Write;

use serde_json::Value;

/// YAML 1.1, which Kubernetes reads, takes these words for booleans or null.
const RESERVED_WORDS: [&str; 9] = ["false", "n", "no", "null", "off", "on", "true", "y", "yes"];
/// These keys identify an object, and come before the others.
const LEADING_KEYS: [&str; 4] = ["apiVersion", "kind", "metadata", "name"];

/// Returns one document, which ends with a newline.
#[must_use]
pub fn to_yaml(value: &Value) -> String {
    let mut text = String::new();
    write_value(&mut text, value, 0);
    text
}

/// Continues the current line, and indents further lines by `indent` spaces.
fn write_value(text: &mut String, value: &Value, indent: usize) {
    let margin = |index| " ".repeat(if index == 0 { 0 } else { indent });
    match value {
        Value::Array(items) if is_block(value) => {
            for (index, item) in items.iter().enumerate() {
                let _ = write!(text, "{}- ", margin(index));
                write_value(text, item, indent + 2);
            }
        }
        Value::Object(fields) if is_block(value) => {
            let mut fields = Vec::from_iter(fields);
            fields.sort_by_key(|(key, _)| (!LEADING_KEYS.contains(&key.as_str()), *key));
            for (index, (key, field)) in fields.into_iter().enumerate() {
                let gap = if is_block(field) { format!("\n  {:indent$}", "") } else { " ".into() };
                let _ = write!(text, "{}{}:{gap}", margin(index), quote(key));
                write_value(text, field, indent + 2);
            }
        }
        Value::String(string) => text.extend([quote(string).as_str(), "\n"]),
        _ => text.extend([value.to_string().as_str(), "\n"]),
    }
}

fn is_block(value: &Value) -> bool {
    value.as_array().is_some_and(|items| !items.is_empty())
        || value.as_object().is_some_and(|fields| !fields.is_empty())
}

fn quote(string: &str) -> String {
    let is_plain = string.starts_with(|c: char| c.is_ascii_alphabetic() || c == '/')
        && string.chars().all(|c| c.is_ascii_alphanumeric() || "-_./:@".contains(c))
        && !string.ends_with(':')
        && !RESERVED_WORDS.iter().any(|word| string.eq_ignore_ascii_case(word));
    if is_plain {
        return string.to_owned();
    }
    escape_json(&Value::from(string).to_string())
}

/// Escapes the characters that JSON permits in strings, but YAML rejects or reads as line breaks.
#[must_use]
pub fn escape_json(json: &str) -> String {
    let mut escaped = String::with_capacity(json.len());
    for c in json.chars() {
        match c {
            '\u{7f}'..='\u{9f}'
            | '\u{2028}'
            | '\u{2029}'
            | '\u{feff}'
            | '\u{fffe}'
            | '\u{ffff}' => {
                let _ = write!(escaped, "\\u{:04x}", u32::from(c));
            }
            _ => escaped.push(c),
        }
    }
    escaped
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn nests_blocks() {
        let value = json!({"a": [{"b": {"c": 1}, "name": "x"}, [true, null], {}], "kind": []});
        let expected =
            "kind: []\na:\n  - name: x\n    b:\n      c: 1\n  - - true\n    - null\n  - {}\n";
        assert_eq!(to_yaml(&value), expected);
    }

    #[test]
    fn quotes_strings_that_yaml_would_reinterpret() {
        for string in ["", "No", "y", "1.10", "0755", "22:22", "a: b", "a:", "a #b", "*a", "~"] {
            assert_eq!(quote(string), format!("\"{string}\""));
        }
        assert_eq!(quote("a\n\u{85}é"), r#""a\n\u0085é""#);
        assert_eq!(quote("http://web:80/a"), "http://web:80/a");
    }
}

//! Masks the values of environment variables, so that no page shows them.

use std::fmt;

use serde::de::{Deserialize, Deserializer, MapAccess, Visitor};
use serde_json::value::RawValue;
use synod_releases::MASK;
use synod_text::truncate;

/// Maximum characters shown of a value.
const CHARS_MAX: usize = 20_000;
const DEPTH_MAX: usize = 32;

/// Formats a stored value: JSON is masked and pretty-printed, and other text is unchanged.
pub(crate) fn pretty(bytes: &[u8]) -> String {
    format_value(bytes, true)
}

/// Like [`pretty`], but on one line.
pub(crate) fn compact(bytes: &[u8]) -> String {
    format_value(bytes, false)
}

pub(crate) fn may_contain_environment(bytes: &[u8]) -> bool {
    bytes.windows(4).any(|window| window == b"\"env")
}

fn format_value(bytes: &[u8], is_pretty: bool) -> String {
    let mut writer = MaskingWriter { text: String::new(), is_pretty };
    match (serde_json::from_slice(bytes), str::from_utf8(bytes)) {
        (Ok(value), _) => writer.write_value(value, 0, false),
        // Only JSON can be masked, so other text is hidden if it seems to contain an environment.
        (_, Ok(text)) if !may_contain_environment(bytes) => writer.text = truncate(text, CHARS_MAX),
        _ => return format!("{} bytes that are not shown", bytes.len()),
    }
    truncate(&writer.text, CHARS_MAX)
}

/// Rewrites JSON with environments masked. Preserves field order and the digits of numbers.
struct MaskingWriter {
    text: String,
    is_pretty: bool,
}

impl MaskingWriter {
    fn write_value(&mut self, value: &RawValue, depth: usize, is_environment: bool) {
        let raw = value.get();
        let (brackets, parts): (_, Vec<_>) = match raw.as_bytes().first() {
            _ if depth > DEPTH_MAX => return self.text.push('…'),
            Some(b'[') => {
                let values: Vec<&RawValue> = serde_json::from_str(raw).unwrap_or_default();
                (['[', ']'], values.into_iter().map(|value| (None, value)).collect())
            }
            Some(b'{') => {
                let RawFields(fields) = serde_json::from_str(raw).unwrap_or_default();
                (['{', '}'], fields.into_iter().map(|(name, value)| (Some(name), value)).collect())
            }
            _ => return self.text.push_str(raw),
        };
        let is_masked = is_environment && !is_manifest_object(&parts);
        self.text.push(brackets[0]);
        for (index, (name, value)) in parts.iter().enumerate() {
            // Stop once the text is sure to be truncated. A character has at most four bytes.
            if self.text.len() > 4 * CHARS_MAX {
                return;
            }
            self.text.extend((index > 0).then_some(','));
            self.write_line_break(depth + 1);
            if let Some(name) = name {
                self.text.extend([name.get(), if self.is_pretty { ": " } else { ":" }]);
            }
            match name.map(RawValue::get) {
                _ if is_masked => self.text.extend(["\"", MASK, "\""]),
                name => self.write_value(
                    value,
                    depth + 1,
                    matches!(name, Some("\"env\"" | "\"environment\"")),
                ),
            }
        }
        if !parts.is_empty() {
            self.write_line_break(depth);
        }
        self.text.push(brackets[1]);
    }

    fn write_line_break(&mut self, depth: usize) {
        if self.is_pretty {
            self.text.push('\n');
            self.text.extend(std::iter::repeat_n("  ", depth));
        }
    }
}

/// Returns whether the fields describe a service, route or saga. One that happens to be named `env`
/// is not an environment, and must not be masked.
fn is_manifest_object(fields: &[(Option<&RawValue>, &RawValue)]) -> bool {
    let has = |wanted: &[&str], first: char| {
        fields.iter().any(|(name, value)| {
            name.is_some_and(|name| wanted.contains(&name.get().trim_matches('"')))
                && value.get().starts_with(first)
        })
    };
    has(&["name"], '"') && has(&["run", "steps", "to"], '[')
}

/// An object's unparsed fields, in source order.
#[derive(Default)]
struct RawFields<'a>(Vec<(&'a RawValue, &'a RawValue)>);

impl<'a> Deserialize<'a> for RawFields<'a> {
    fn deserialize<D: Deserializer<'a>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_map(Self::default())
    }
}

impl<'a> Visitor<'a> for RawFields<'a> {
    type Value = Self;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an object")
    }

    fn visit_map<M: MapAccess<'a>>(mut self, mut map: M) -> Result<Self, M::Error> {
        while let Some(field) = map.next_entry()? {
            self.0.push(field);
        }
        Ok(self)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn masks_variable_values() {
        let stored = |value| {
            format!(r#"{{"services":{{"env":{{"name":"env","run":[],"env":{{"KEY":{value}}}}}}}}}"#)
        };
        let masked = compact(stored(r#"{"segments":[{"literal":"secret"}]}"#).as_bytes());
        assert_eq!(masked, stored(r#""••••••""#));
        assert_eq!(compact(br#"{"env":{"KEY":"secret""#), "22 bytes that are not shown");
    }

    #[test]
    fn preserves_field_order_and_digits() {
        let rendered = pretty(br#" {"z": [10.50, 23958446825181076828], "a": {}}"#);
        assert_eq!(
            rendered,
            "{\n  \"z\": [\n    10.50,\n    23958446825181076828\n  ],\n  \"a\": {}\n}"
        );
        assert!(
            compact(["[".repeat(10_000), "]".repeat(10_000)].concat().as_bytes()).contains('…')
        );
    }
}

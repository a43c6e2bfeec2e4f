//! Keeps the values of environments off all pages.

use std::fmt;

use serde::de::{Deserialize, Deserializer, MapAccess, Visitor};
use serde_json::value::RawValue;
use synod_spec::{Template, TemplateSegment};
use synod_text::truncate;

pub(crate) const MASK: &str = "••••••";

/// Characters of a value.
const SHOWN_MAX: usize = 20_000;
const DEPTH_MAX: usize = 32;

/// The value of a variable with its references, and without any of its text.
pub(crate) fn template(value: &Template) -> String {
    let shown = |segment: &TemplateSegment| match segment {
        TemplateSegment::Literal(_) => MASK.to_owned(),
        TemplateSegment::Env { name, default: Some(_) } => format!("${{env.{name}:-{MASK}}}"),
        reference => reference.to_string(),
    };
    value.segments.iter().map(shown).collect()
}

/// A stored value as people read it: JSON on several lines, other text as it is.
pub(crate) fn shown(bytes: &[u8]) -> String {
    written(bytes, true)
}

/// The same in one line.
pub(crate) fn in_a_line(bytes: &[u8]) -> String {
    written(bytes, false)
}

fn written(bytes: &[u8], has_lines: bool) -> String {
    let mut writer = Writer { text: String::new(), has_lines };
    match (serde_json::from_slice(bytes), str::from_utf8(bytes)) {
        (Ok(value), _) => writer.value(value, 0, false),
        // What is no JSON can't be masked, so it is not shown when it seems to have an environment.
        (_, Ok(text)) if !text.contains("\"env") => writer.text = truncate(text, SHOWN_MAX),
        _ => return format!("{} bytes that are not shown", bytes.len()),
    }
    truncate(&writer.text, SHOWN_MAX)
}

/// Writes JSON again. Fields keep their order, and numbers their digits.
struct Writer {
    text: String,
    has_lines: bool,
}

impl Writer {
    fn value(&mut self, value: &RawValue, depth: usize, is_environment: bool) {
        let raw = value.get();
        let (brackets, parts): (_, Vec<_>) = match raw.as_bytes().first() {
            _ if depth > DEPTH_MAX => return self.text.push('…'),
            Some(b'[') => {
                let values: Vec<&RawValue> = serde_json::from_str(raw).unwrap_or_default();
                (['[', ']'], values.into_iter().map(|value| (None, value)).collect())
            }
            Some(b'{') => {
                let Fields(fields) = serde_json::from_str(raw).unwrap_or_default();
                (['{', '}'], fields.into_iter().map(|(name, value)| (Some(name), value)).collect())
            }
            _ => return self.text.push_str(raw),
        };
        let is_masked = is_environment && !is_ours(&parts);
        self.text.push(brackets[0]);
        for (place, (name, value)) in parts.iter().enumerate() {
            // No character has more bytes.
            if self.text.len() > 4 * SHOWN_MAX {
                return;
            }
            self.text.extend((place > 0).then_some(','));
            self.line(depth + 1);
            if let Some(name) = name {
                self.text.extend([name.get(), if self.has_lines { ": " } else { ":" }]);
            }
            match name.map(RawValue::get) {
                _ if is_masked => self.text.extend(["\"", MASK, "\""]),
                name => self.value(
                    value,
                    depth + 1,
                    matches!(name, Some("\"env\"" | "\"environment\"")),
                ),
            }
        }
        if !parts.is_empty() {
            self.line(depth);
        }
        self.text.push(brackets[1]);
    }

    fn line(&mut self, depth: usize) {
        if self.has_lines {
            self.text.push('\n');
            self.text.extend(std::iter::repeat_n("  ", depth));
        }
    }
}

/// Whether these are the fields of a service, a route or a saga, which may be called `env` too.
fn is_ours(fields: &[(Option<&RawValue>, &RawValue)]) -> bool {
    let has = |wanted: &[&str], first: char| {
        fields.iter().any(|(name, value)| {
            name.is_some_and(|name| wanted.contains(&name.get().trim_matches('"')))
                && value.get().starts_with(first)
        })
    };
    has(&["name"], '"') && has(&["run", "steps", "to"], '[')
}

/// The fields of an object as they are written.
#[derive(Default)]
struct Fields<'a>(Vec<(&'a RawValue, &'a RawValue)>);

impl<'a> Deserialize<'a> for Fields<'a> {
    fn deserialize<D: Deserializer<'a>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_map(Self::default())
    }
}

impl<'a> Visitor<'a> for Fields<'a> {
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
    fn no_text_of_a_variable_is_left() {
        let segments = vec![
            TemplateSegment::Literal("secret".into()),
            TemplateSegment::Env { name: "A".into(), default: Some("secret".into()) },
            TemplateSegment::AppName,
        ];
        assert_eq!(template(&Template { segments }), "••••••${env.A:-••••••}${app.name}");
        let stored = |value| {
            format!(r#"{{"services":{{"env":{{"name":"env","run":[],"env":{{"KEY":{value}}}}}}}}}"#)
        };
        let masked = in_a_line(stored(r#"{"segments":[{"literal":"secret"}]}"#).as_bytes());
        assert_eq!(masked, stored(r#""••••••""#));
        assert_eq!(in_a_line(br#"{"env":{"KEY":"secret""#), "22 bytes that are not shown");
    }

    #[test]
    fn fields_keep_their_order_and_numbers_their_digits() {
        let shown = shown(br#" {"z": [10.50, 23958446825181076828], "a": {}}"#);
        assert_eq!(
            shown,
            "{\n  \"z\": [\n    10.50,\n    23958446825181076828\n  ],\n  \"a\": {}\n}"
        );
        assert!(
            in_a_line(["[".repeat(10_000), "]".repeat(10_000)].concat().as_bytes()).contains('…')
        );
    }
}

//! Decodes and indents JSON as Consul does.

use serde::de::value::{MapDeserializer, SeqDeserializer};
use serde::de::{DeserializeOwned, Error as _, IntoDeserializer, Visitor};
use serde::{Deserializer, forward_to_deserialize_any};
use serde_json::{Error, Map, Value};

/// Decodes a request body, which may be nested 128 levels deep.
///
/// The names of struct fields match regardless of case and underscores, and a `null` field counts as
/// absent. Neither applies below `#[serde(flatten)]` or an enum.
pub(crate) fn decode<T: DeserializeOwned>(body: &[u8]) -> Result<T, Error> {
    T::deserialize(LenientValue(serde_json::from_slice(body)?))
}

struct LenientValue(Value);

impl IntoDeserializer<'_, Error> for LenientValue {
    type Deserializer = Self;

    fn into_deserializer(self) -> Self {
        self
    }
}

impl<'de> Deserializer<'de> for LenientValue {
    type Error = Error;

    fn deserialize_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        match self.0 {
            Value::Array(items) => {
                SeqDeserializer::new(items.into_iter().map(Self)).deserialize_any(visitor)
            }
            Value::Object(object) => visit_object(object, visitor),
            scalar => scalar.deserialize_any(visitor),
        }
    }

    fn deserialize_option<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        if self.0.is_null() { visitor.visit_none() } else { visitor.visit_some(self) }
    }

    /// Go decodes `null` in a list or map of strings as an empty string.
    fn deserialize_string<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        if self.0.is_null() { visitor.visit_str("") } else { self.deserialize_any(visitor) }
    }

    fn deserialize_newtype_struct<V: Visitor<'de>>(
        self,
        _: &'static str,
        visitor: V,
    ) -> Result<V::Value, Error> {
        visitor.visit_newtype_struct(self)
    }

    fn deserialize_struct<V: Visitor<'de>>(
        self,
        _: &'static str,
        fields: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Error> {
        visit_object(match_fields(self.0, fields)?, visitor)
    }

    fn deserialize_enum<V: Visitor<'de>>(
        self,
        name: &'static str,
        variants: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Error> {
        self.0.deserialize_enum(name, variants, visitor)
    }

    forward_to_deserialize_any! {
        bool i8 i16 i32 i64 u8 u16 u32 u64 f32 f64 char str bytes byte_buf unit unit_struct
        seq tuple tuple_struct map identifier ignored_any
    }
}

/// Visits an object, and prefixes an error with the key that was being decoded.
fn visit_object<'de, V: Visitor<'de>>(
    mut object: Map<String, Value>,
    visitor: V,
) -> Result<V::Value, Error> {
    let mut current = None;
    let mut entries = object.iter_mut();
    let tracked = std::iter::from_fn(|| {
        let entry = entries.next().map(|(key, value)| (key.as_str(), LenientValue(value.take())));
        current = entry.as_ref().map(|(key, _)| *key);
        entry
    });
    let result = visitor.visit_map(MapDeserializer::new(tracked));
    result.map_err(|error| match current {
        Some(key) => Error::custom(format!("{key}: {error}")),
        None => error,
    })
}

/// Renames an object's keys to the `fields` that they match, and drops its nulls.
fn match_fields(value: Value, fields: &[&str]) -> Result<Map<String, Value>, Error> {
    fn letters(name: &str) -> impl Iterator<Item = u8> {
        name.bytes().filter(|byte| *byte != b'_').map(|byte| byte.to_ascii_lowercase())
    }
    let object = match value {
        Value::Object(object) => object,
        Value::Null => Map::new(),
        _ => return Err(Error::custom("expected an object")),
    };
    let rename = |(key, value): (String, Value)| {
        let field = fields.iter().find(|field| letters(field).eq(letters(&key)));
        (field.map_or(key, ToString::to_string), value)
    };
    Ok(object.into_iter().filter(|(_, value)| !value.is_null()).map(rename).collect())
}

/// Indents compact JSON by four spaces. Unlike a round trip through [`Value`], this keeps the order
/// of fields.
pub(crate) fn indent(compact: &[u8]) -> Vec<u8> {
    let mut indented = Vec::with_capacity(2 * compact.len());
    let (mut depth, mut is_in_string, mut is_escaped) = (0_usize, false, false);
    for &byte in compact {
        if is_in_string {
            is_in_string = is_escaped || byte != b'"';
            is_escaped = !is_escaped && byte == b'\\';
        } else {
            let previous = indented.last().copied();
            let (is_opened, is_closing) =
                (matches!(previous, Some(b'{' | b'[')), matches!(byte, b'}' | b']'));
            depth = (depth + usize::from(is_opened)).saturating_sub(usize::from(is_closing));
            if is_opened != is_closing || previous == Some(b',') {
                indented.push(b'\n');
                indented.resize(indented.len() + 4 * depth, b' ');
            } else if previous == Some(b':') {
                indented.push(b' ');
            }
            is_in_string = byte == b'"';
        }
        indented.push(byte);
    }
    indented.push(b'\n');
    indented
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use serde::{Deserialize, Serialize};
    use serde_json::json;
    use serde_json::ser::{PrettyFormatter, Serializer};

    use super::*;

    #[derive(Debug, Default, Deserialize)]
    #[serde(default, deny_unknown_fields, rename_all = "PascalCase")]
    struct Example {
        service_id: String,
        flags: u64,
        meta: BTreeMap<String, String>,
        children: Option<Vec<Example>>,
    }

    #[test]
    fn fields_ignore_case_but_map_keys_keep_it() {
        let body = br#"{"ServiceID":"a","flags":18446744073709551615,"META":{"Service_ID":"b"},
            "children":[{"service_id":"c","Meta":null}]}"#;
        let decoded: Example = decode(body).unwrap();
        assert_eq!((&*decoded.service_id, decoded.flags), ("a", u64::MAX));
        assert_eq!(decoded.meta["Service_ID"], "b");
        assert_eq!(decoded.children.unwrap()[0].service_id, "c");
    }

    #[test]
    fn null_in_a_list_or_map_is_an_empty_string() {
        assert_eq!(decode::<Vec<String>>(b"[null]").unwrap(), [""]);
        assert_eq!(decode::<Example>(br#"{"Meta":{"a":null}}"#).unwrap().meta["a"], "");
    }

    #[test]
    fn errors_name_the_field() {
        for (body, expected) in [
            (r#"{"children":[{"flags":"1"}]}"#, "Children: Flags: invalid type"),
            (r#"{"Flag":1}"#, "unknown field `Flag`"),
            ("[]", "expected an object"),
            (&"[".repeat(100_000), "recursion limit"),
        ] {
            let error = decode::<Example>(body.as_bytes()).unwrap_err().to_string();
            assert!(error.contains(expected), "{error}");
        }
    }

    #[test]
    fn indents_like_serde_json() {
        let value = json!([{"a": [], "b": {}, "c\\": "\"[,:{", "d": [[1, null], {"e": ""}]}, true]);
        let mut expected =
            Serializer::with_formatter(Vec::new(), PrettyFormatter::with_indent(b"    "));
        value.serialize(&mut expected).unwrap();
        assert_eq!(indent(value.to_string().as_bytes()).trim_ascii_end(), expected.into_inner());
    }
}

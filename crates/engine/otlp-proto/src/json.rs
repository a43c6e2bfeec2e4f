//! Deserializers for the fields whose form in OTLP/JSON differs from serde's default.
//!
//! Adapted from `opentelemetry-proto` 0.33.1 (Apache-2.0, The OpenTelemetry Authors). They accept the
//! same input and report the same errors.

use std::fmt;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde::de::{Error, MapAccess, SeqAccess, Visitor};
use serde::{Deserialize, Deserializer};

use crate::common::v1::any_value::Value;

pub(crate) fn any_value<'de, D: Deserializer<'de>>(input: D) -> Result<Option<Value>, D::Error> {
    input.deserialize_map(AnyValueVisitor)
}

pub(crate) fn double<'de, D: Deserializer<'de>>(input: D) -> Result<f64, D::Error> {
    input.deserialize_any(DoubleVisitor)
}

pub(crate) fn hex_bytes<'de, D: Deserializer<'de>>(input: D) -> Result<Vec<u8>, D::Error> {
    input.deserialize_str(HexVisitor)
}

pub(crate) fn signed<'de, D: Deserializer<'de>>(input: D) -> Result<i64, D::Error> {
    input.deserialize_any(SignedVisitor)
}

pub(crate) fn unsigned<'de, D: Deserializer<'de>>(input: D) -> Result<u64, D::Error> {
    input.deserialize_any(UnsignedVisitor)
}

pub(crate) fn unsigned_list<'de, D: Deserializer<'de>>(input: D) -> Result<Vec<u64>, D::Error> {
    input.deserialize_seq(UnsignedListVisitor)
}

struct AnyValueVisitor;

impl<'de> Visitor<'de> for AnyValueVisitor {
    type Value = Option<Value>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a JSON object for AnyValue")
    }

    /// The last known field that is not `null` wins.
    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Option<Value>, A::Error> {
        let mut value = None;
        while let Some(key) = map.next_key::<String>()? {
            let next = match key.as_str() {
                "arrayValue" => map.next_value::<Option<_>>()?.map(Value::ArrayValue),
                "boolValue" => map.next_value::<Option<_>>()?.map(Value::BoolValue),
                "doubleValue" => map.next_value::<Option<_>>()?.map(Value::DoubleValue),
                "kvlistValue" => map.next_value::<Option<_>>()?.map(Value::KvlistValue),
                "stringValue" => map.next_value::<Option<_>>()?.map(Value::StringValue),
                "bytesValue" => {
                    let bytes =
                        map.next_value::<Option<String>>()?.map(|text| STANDARD.decode(text));
                    bytes.transpose().map_err(Error::custom)?.map(Value::BytesValue)
                }
                "intValue" => match map.next_value()? {
                    Some(StringOrInt::Int(number)) => Some(Value::IntValue(number)),
                    Some(StringOrInt::String(text)) => {
                        Some(Value::IntValue(text.parse().map_err(Error::custom)?))
                    }
                    None => None,
                },
                // The field is flattened, so serde has already consumed the value.
                _ => None,
            };
            value = next.or(value);
        }
        Ok(value)
    }
}

#[derive(Deserialize)]
#[serde(untagged)]
enum StringOrInt {
    Int(i64),
    String(String),
}

struct DoubleVisitor;

impl Visitor<'_> for DoubleVisitor {
    type Value = f64;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a float or a string representing NaN, Infinity, or -Infinity")
    }

    fn visit_f64<E: Error>(self, value: f64) -> Result<f64, E> {
        Ok(value)
    }

    fn visit_i64<E: Error>(self, value: i64) -> Result<f64, E> {
        Ok(value as f64)
    }

    fn visit_u64<E: Error>(self, value: u64) -> Result<f64, E> {
        Ok(value as f64)
    }

    fn visit_str<E: Error>(self, value: &str) -> Result<f64, E> {
        let expected = "expected a number, NaN, Infinity, or -Infinity";
        value
            .parse()
            .map_err(|_| E::custom(format!("invalid string for f64: {expected} but got '{value}'")))
    }
}

struct HexVisitor;

impl Visitor<'_> for HexVisitor {
    type Value = Vec<u8>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a string representing hex-encoded bytes")
    }

    fn visit_str<E: Error>(self, value: &str) -> Result<Vec<u8>, E> {
        const_hex::decode(value).map_err(E::custom)
    }
}

struct SignedVisitor;

impl Visitor<'_> for SignedVisitor {
    type Value = i64;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an i64 integer or a string containing an i64 integer")
    }

    fn visit_i64<E: Error>(self, value: i64) -> Result<i64, E> {
        Ok(value)
    }

    fn visit_u64<E: Error>(self, value: u64) -> Result<i64, E> {
        i64::try_from(value)
            .map_err(|_| E::custom(format!("u64 value {value} is out of range for i64")))
    }

    fn visit_str<E: Error>(self, value: &str) -> Result<i64, E> {
        value.parse().map_err(E::custom)
    }
}

struct UnsignedVisitor;

impl Visitor<'_> for UnsignedVisitor {
    type Value = u64;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a u64 integer or a string containing a u64 integer")
    }

    fn visit_u64<E: Error>(self, value: u64) -> Result<u64, E> {
        Ok(value)
    }

    fn visit_i64<E: Error>(self, value: i64) -> Result<u64, E> {
        u64::try_from(value)
            .map_err(|_| E::custom(format!("i64 value {value} is out of range for u64")))
    }

    fn visit_str<E: Error>(self, value: &str) -> Result<u64, E> {
        value.parse().map_err(E::custom)
    }
}

struct UnsignedListVisitor;

impl<'de> Visitor<'de> for UnsignedListVisitor {
    type Value = Vec<u64>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a sequence of u64 integers or strings containing u64 integers")
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut items: A) -> Result<Vec<u64>, A::Error> {
        #[derive(Deserialize)]
        #[serde(transparent)]
        struct Item(#[serde(deserialize_with = "unsigned")] u64);

        let mut values = Vec::with_capacity(items.size_hint().unwrap_or(0));
        while let Some(Item(value)) = items.next_element()? {
            values.push(value);
        }
        Ok(values)
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{from_value, json};

    use super::*;
    use crate::common::v1::AnyValue;
    use crate::metrics::v1::HistogramDataPoint;
    use crate::trace::v1::Span;

    #[test]
    fn integers_are_numbers_or_strings() {
        let point = json!({ "count": "3", "bucketCounts": [1, "2"] });
        let point: HistogramDataPoint = from_value(point).unwrap();
        assert_eq!((point.count, point.bucket_counts), (3, vec![1, 2]));
        let error = from_value::<HistogramDataPoint>(json!({ "count": -1 })).unwrap_err();
        assert_eq!(error.to_string(), "i64 value -1 is out of range for u64");
    }

    #[test]
    fn ids_are_hexadecimal_in_either_case() {
        assert_eq!(from_value::<Span>(json!({ "spanId": "0aFF" })).unwrap().span_id, [10, 255]);
        assert!(from_value::<Span>(json!({ "spanId": "0aF" })).is_err());
    }

    #[test]
    fn a_value_ignores_unknown_and_null_fields() {
        let value = json!({ "intValue": "-7", "other": [1], "stringValue": null });
        assert_eq!(from_value::<AnyValue>(value).unwrap().value, Some(Value::IntValue(-7)));
    }
}

//! Deserializers for the fields whose form in OTLP/JSON differs from serde's default.
//!
//! Protobuf's JSON mapping allows a number in quotes and encodes bytes as base64. OTLP makes one
//! exception: trace and span ids are hexadecimal.

use std::fmt;
use std::marker::PhantomData;
use std::str::FromStr;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde::de::{Error, IntoDeserializer, Visitor};
use serde::{Deserialize, Deserializer};

use crate::common::v1::any_value::Value;
use crate::common::v1::{ArrayValue, KeyValueList};

/// The alternatives of `AnyValue`. A valid message sets at most one.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct AnyValueFields {
    string_value: Option<String>,
    bool_value: Option<bool>,
    int_value: Option<MaybeQuoted<i64>>,
    double_value: Option<MaybeQuoted<f64>>,
    array_value: Option<ArrayValue>,
    kvlist_value: Option<KeyValueList>,
    bytes_value: Option<String>,
}

pub(crate) fn any_value<'de, D: Deserializer<'de>>(input: D) -> Result<Option<Value>, D::Error> {
    let fields = AnyValueFields::deserialize(input)?;
    let bytes = fields.bytes_value.map(|text| STANDARD.decode(text));
    let alternatives = [
        fields.string_value.map(Value::StringValue),
        fields.bool_value.map(Value::BoolValue),
        fields.int_value.map(|number| Value::IntValue(number.0)),
        fields.double_value.map(|number| Value::DoubleValue(number.0)),
        fields.array_value.map(Value::ArrayValue),
        fields.kvlist_value.map(Value::KvlistValue),
        bytes.transpose().map_err(Error::custom)?.map(Value::BytesValue),
    ];
    Ok(alternatives.into_iter().flatten().next())
}

pub(crate) fn hex_bytes<'de, D: Deserializer<'de>>(input: D) -> Result<Vec<u8>, D::Error> {
    const_hex::decode(String::deserialize(input)?).map_err(Error::custom)
}

pub(crate) fn double<'de, D: Deserializer<'de>>(input: D) -> Result<f64, D::Error> {
    Ok(MaybeQuoted::deserialize(input)?.0)
}

pub(crate) fn signed<'de, D: Deserializer<'de>>(input: D) -> Result<i64, D::Error> {
    Ok(MaybeQuoted::deserialize(input)?.0)
}

pub(crate) fn unsigned<'de, D: Deserializer<'de>>(input: D) -> Result<u64, D::Error> {
    Ok(MaybeQuoted::deserialize(input)?.0)
}

pub(crate) fn unsigned_list<'de, D: Deserializer<'de>>(input: D) -> Result<Vec<u64>, D::Error> {
    let numbers = Vec::<MaybeQuoted<u64>>::deserialize(input)?;
    Ok(numbers.into_iter().map(|number| number.0).collect())
}

/// A number, with or without quotes.
struct MaybeQuoted<T>(T);

impl<'de, T: Deserialize<'de> + FromStr<Err: fmt::Display>> Deserialize<'de> for MaybeQuoted<T> {
    fn deserialize<D: Deserializer<'de>>(input: D) -> Result<Self, D::Error> {
        input.deserialize_any(NumberVisitor(PhantomData)).map(Self)
    }
}

/// Parses strings, and passes numbers to `T`'s own deserializer, which checks the range.
struct NumberVisitor<T>(PhantomData<T>);

impl<'de, T: Deserialize<'de> + FromStr<Err: fmt::Display>> Visitor<'de> for NumberVisitor<T> {
    type Value = T;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a number, with or without quotes")
    }

    fn visit_str<E: Error>(self, text: &str) -> Result<T, E> {
        text.parse().map_err(E::custom)
    }

    fn visit_u64<E: Error>(self, number: u64) -> Result<T, E> {
        T::deserialize(number.into_deserializer())
    }

    fn visit_i64<E: Error>(self, number: i64) -> Result<T, E> {
        T::deserialize(number.into_deserializer())
    }

    fn visit_f64<E: Error>(self, number: f64) -> Result<T, E> {
        T::deserialize(number.into_deserializer())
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
        assert_eq!(error.to_string(), "invalid value: integer `-1`, expected u64");
    }

    #[test]
    fn ids_are_hexadecimal_in_either_case() {
        assert_eq!(from_value::<Span>(json!({ "spanId": "0aFF" })).unwrap().span_id, [10, 255]);
        assert!(from_value::<Span>(json!({ "spanId": "0aF" })).is_err());
    }

    #[test]
    fn any_value_ignores_unknown_and_null_fields() {
        let value = json!({ "intValue": "-7", "other": [1], "stringValue": null });
        assert_eq!(from_value::<AnyValue>(value).unwrap().value, Some(Value::IntValue(-7)));
    }
}

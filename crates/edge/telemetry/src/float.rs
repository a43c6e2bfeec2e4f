//! Encodes non-finite floats in JSON as the strings `NaN`, `Infinity` and `-Infinity`, as OTLP
//! does.

use serde::de::Error;
use serde_json::Value;

/// A number, or one of the strings `NaN`, `Infinity` and `-Infinity`.
#[cfg(feature = "schema")]
#[derive(schemars::JsonSchema)]
#[schemars(inline, untagged)]
#[expect(dead_code, reason = "only its schema is used")]
pub(crate) enum Number {
    Finite(f64),
    Other(String),
}

pub(crate) fn to_json(number: f64) -> Value {
    match number {
        f64::INFINITY => "Infinity".into(),
        f64::NEG_INFINITY => "-Infinity".into(),
        _ if number.is_nan() => "NaN".into(),
        _ => number.into(),
    }
}

fn from_json<E: Error>(value: &Value) -> Result<f64, E> {
    let number = value.as_f64().or_else(|| value.as_str()?.parse().ok());
    number.ok_or_else(|| E::custom(format!("{value} is not a number")))
}

/// For `#[serde(with)]`.
pub(crate) mod list {
    use serde::{Deserialize, Deserializer, Serializer};
    use serde_json::Value;

    pub(crate) fn serialize<S: Serializer>(
        numbers: &[f64],
        serializer: S,
    ) -> Result<S::Ok, S::Error> {
        serializer.collect_seq(numbers.iter().copied().map(super::to_json))
    }

    pub(crate) fn deserialize<'de, D: Deserializer<'de>>(
        deserializer: D,
    ) -> Result<Vec<f64>, D::Error> {
        Vec::<Value>::deserialize(deserializer)?.iter().map(super::from_json).collect()
    }
}

/// For `#[serde(with)]`.
pub(crate) mod option {
    use serde::{Deserialize, Deserializer, Serialize, Serializer};
    use serde_json::Value;

    pub(crate) fn serialize<S: Serializer>(
        number: &Option<f64>,
        serializer: S,
    ) -> Result<S::Ok, S::Error> {
        number.map(super::to_json).serialize(serializer)
    }

    pub(crate) fn deserialize<'de, D: Deserializer<'de>>(
        deserializer: D,
    ) -> Result<Option<f64>, D::Error> {
        Option::<Value>::deserialize(deserializer)?.as_ref().map(super::from_json).transpose()
    }
}

//! Serializes a [`ConfigFormat`] by name, for `#[serde(with)]`.

use serde::de::Error;
use serde::{Deserialize, Deserializer, Serializer};
use synod_spec::ConfigFormat::{self, Json, Properties, Text, Toml, Yaml};

pub fn format_name(format: ConfigFormat) -> &'static str {
    match format {
        Json => "json",
        Properties => "properties",
        Text => "text",
        Toml => "toml",
        Yaml => "yaml",
    }
}

pub fn serialize<S: Serializer>(format: &ConfigFormat, serializer: S) -> Result<S::Ok, S::Error> {
    serializer.serialize_str(format_name(*format))
}

pub fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<ConfigFormat, D::Error> {
    let name = String::deserialize(deserializer)?;
    let found = [Json, Properties, Text, Toml, Yaml]
        .into_iter()
        .find(|format| format_name(*format) == name);
    found.ok_or_else(|| D::Error::custom(format!("unknown configuration format {name:?}")))
}

//! Shared parts of the JSON parsers.

use serde::de::DeserializeOwned;
use serde::{Deserialize, Deserializer};

#[derive(Debug, thiserror::Error)]
pub enum FormatError {
    #[error("invalid image {document}: {reason}")]
    Invalid { document: &'static str, reason: serde_json::Error },
    #[error("the manifest describes a {0:?}, not a container image")]
    NotAnImage(String),
    #[error("the manifest has schema version {0}; push the image again with a current tool")]
    SchemaVersion(u32),
}

pub(crate) fn parse<T: DeserializeOwned>(
    document: &'static str,
    bytes: &[u8],
) -> Result<T, FormatError> {
    serde_json::from_slice(bytes).map_err(|reason| FormatError::Invalid { document, reason })
}

/// Reads `null` as the default. Go programs write it for empty lists and maps.
pub(crate) fn nullable<'de, D: Deserializer<'de>, T: Deserialize<'de> + Default>(
    deserializer: D,
) -> Result<T, D::Error> {
    Ok(Option::deserialize(deserializer)?.unwrap_or_default())
}

//! An app's secrets. No response contains a value or a key.

use std::collections::BTreeMap;

use serde::{Deserialize, Deserializer, Serialize};
use synod_secrets::{SecretInfo, SecretValue, SecretVersion};

#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct SecretList {
    pub secrets: Vec<SecretOverview>,
}

#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct SecretOverview {
    #[serde(flatten)]
    pub info: SecretInfo,
    /// The services that use the secret. Empty while the app is down.
    pub services: Vec<String>,
    /// The routes that use the secret.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub routes: Vec<String>,
}

#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct SecretHistory {
    /// Newest first.
    pub versions: Vec<SecretVersion>,
}

/// A new value.
#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct SecretValueBody {
    /// Required, except to rotate a generated secret.
    pub value: Option<SecretValue>,
    pub author: Option<String>,
    pub message: Option<String>,
}

#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct SecretNoteParams {
    /// The author of the change.
    pub author: Option<String>,
    /// The reason for the change.
    pub message: Option<String>,
}

/// The result of a change.
#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct SecretChangeResponse {
    /// The current version. There is none after a removal.
    pub version: Option<u64>,
    /// False if the secret already was in the requested state.
    pub changed: bool,
    /// The release that the change created, if the app is running.
    pub release: Option<u64>,
    /// The services that get the change.
    pub services: Vec<String>,
    /// The routes that get the change.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub routes: Vec<String>,
}

#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct RootKeyRotationBody {
    /// Starts a new root key even if this daemon lacks the current one.
    #[serde(default)]
    pub force: bool,
}

/// Reads the secrets of an apply. It replaces serde's errors, which may quote the input.
pub(crate) fn deserialize_values<'de, D: Deserializer<'de>>(
    deserializer: D,
) -> Result<BTreeMap<String, SecretValue>, D::Error> {
    BTreeMap::deserialize(deserializer)
        .map_err(|_| serde::de::Error::custom("expected an object of base64 strings"))
}

//! An app's configurations.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use synod_document::ConfigContent;

#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct ConfigList {
    pub configs: Vec<ConfigOverview>,
}

/// A configuration and its current version.
#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct ConfigOverview {
    pub name: String,
    /// `APP/NAME`, if another app owns the configuration.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub from: Option<String>,
    /// `json`, `properties`, `text`, `toml` or `yaml`.
    pub format: String,
    /// The active profiles.
    pub active: Vec<String>,
    #[serde(flatten)]
    pub current: ConfigVersionInfo,
    /// The app's services that use the configuration in variables, arguments or files.
    pub services: Vec<String>,
}

/// The number and origin of a version.
#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct ConfigVersionInfo {
    pub version: u64,
    /// Empty if unknown.
    pub author: String,
    /// May be empty.
    pub message: String,
    /// Milliseconds since the Unix epoch.
    pub at_ms: u64,
}

#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct ConfigVersionParams {
    /// Defaults to the current version.
    pub version: Option<u64>,
}

/// A version with all its layers.
#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct ConfigDetails {
    pub name: String,
    /// `APP/NAME`, if another app owns the configuration.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub from: Option<String>,
    #[serde(flatten)]
    pub info: ConfigVersionInfo,
    pub content: ConfigContent,
}

#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct ConfigHistory {
    /// Newest first.
    pub versions: Vec<ConfigVersionInfo>,
}

/// The new text of one layer.
#[derive(Debug, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct ConfigSetBody {
    pub text: String,
    /// The profile whose layer to replace. Defaults to the base.
    pub profile: Option<String>,
    /// Refuses the change unless this is the current version.
    pub expected_version: Option<u64>,
    pub author: Option<String>,
    pub message: Option<String>,
}

/// An earlier version, whose content becomes a new version.
#[derive(Debug, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct ConfigRollbackBody {
    /// Defaults to the version before the current one.
    pub version: Option<u64>,
    /// Refuses the change unless this is the current version.
    pub expected_version: Option<u64>,
    pub author: Option<String>,
    pub message: Option<String>,
}

/// The result of a change.
#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct ConfigChangeResponse {
    pub version: u64,
    /// Equals `version` if the content was already current.
    pub previous_version: u64,
    /// The release that the change created, if the app is running.
    pub release: Option<u64>,
    /// The services that get the new version, by app.
    pub affected: BTreeMap<String, Vec<String>>,
}

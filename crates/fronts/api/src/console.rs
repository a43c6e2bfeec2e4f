//! Links to the console.

use serde::{Deserialize, Serialize};

/// The user for whom a console link is issued.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema), schemars(!deny_unknown_fields))]
#[serde(deny_unknown_fields)]
pub struct ConsoleUser {
    /// The user's name in the timeline.
    pub name: String,
    pub role: ConsoleRole,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "kebab-case")]
pub enum ConsoleRole {
    Operator,
    Viewer,
}

/// A link to the console.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct ConsoleLink {
    /// A single-use URL.
    pub url: String,
    /// The console's port on 127.0.0.1.
    pub port: u16,
    /// The link's lifetime.
    pub seconds: u64,
}

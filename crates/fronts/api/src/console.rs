//! Links to the console.

use serde::{Deserialize, Serialize};

/// Whom a link to the console is for.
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
    /// It works once.
    pub url: String,
    /// The console's port on 127.0.0.1.
    pub port: u16,
    /// How long the link is valid.
    pub seconds: u64,
}

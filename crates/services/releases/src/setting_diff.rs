//! One difference between two manifests.

use serde::{Deserialize, Serialize};

/// A setting that differs between two versions.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct SettingDiff {
    pub path: String,
    pub before: Option<String>,
    pub after: Option<String>,
}

impl SettingDiff {
    /// Returns the service that the setting belongs to, if any.
    #[must_use]
    pub fn service(&self) -> Option<&str> {
        self.path.strip_prefix("service.")?.split('.').next()
    }
}

//! The versions of configurations and secrets that a job or an instance uses.

use std::collections::BTreeMap;

/// Version numbers, by the names that the app's manifest declares.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Bindings {
    pub configs: BTreeMap<String, ConfigBinding>,
    pub secrets: BTreeMap<String, SecretBinding>,
}

impl Bindings {
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.configs.is_empty() && self.secrets.is_empty()
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConfigBinding {
    /// The app that owns the configuration. With `from`, it is not the job's app.
    pub app: String,
    /// The configuration's name in that app.
    pub name: String,
    pub version: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SecretBinding {
    pub version: u64,
    /// The version before the rotation in progress.
    pub previous: Option<u64>,
}

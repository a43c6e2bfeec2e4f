//! Compares two releases.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use synod_config::{ConfigError, ConfigStore};
use synod_document::ConfigContent;
use synod_placement::ConfigBinding;

use crate::{AppSettings, Release, ReleaseError, SettingDiff};

/// The differences between two releases. It contains no value of a variable or a secret.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct ReleaseDiff {
    pub from: u64,
    pub to: u64,
    /// The settings that differ, including the versions of configurations and secrets.
    pub settings: Vec<SettingDiff>,
    /// A unified diff of each configuration that both releases have with different contents.
    pub configs: BTreeMap<String, String>,
}

impl ReleaseDiff {
    /// Compares two releases, and the versions of configurations that they name.
    ///
    /// # Errors
    /// Fails if the store fails or a version is unreadable.
    pub async fn load(
        from: &Release,
        to: &Release,
        store: &ConfigStore,
    ) -> Result<Self, ReleaseError> {
        let mut configs = BTreeMap::new();
        for (name, new) in &to.summary.bindings.configs {
            if let Some(old) = from.summary.bindings.configs.get(name).filter(|old| *old != new)
                && let Some(old) = content(store, old).await?
                && let Some(new) = content(store, new).await?
                && old != new
            {
                configs.insert(name.clone(), old.diff(&new));
            }
        }
        let settings = AppSettings::from_release(from).differences(&AppSettings::from_release(to));
        Ok(Self { from: from.summary.number, to: to.summary.number, settings, configs })
    }
}

/// Returns `None` for a version that the app that owns it no longer keeps.
async fn content(
    store: &ConfigStore,
    binding: &ConfigBinding,
) -> Result<Option<ConfigContent>, ConfigError> {
    match store.get(&binding.app, &binding.name, Some(binding.version)).await {
        Ok(version) => Ok(Some(version.content)),
        Err(ConfigError::VersionNotFound { .. }) => Ok(None),
        Err(error) => Err(error),
    }
}

//! A transaction under construction.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;

use synod_config::{ConfigError, ConfigVersion, PreparedConfig};
use synod_controller::ChangeNote;
use synod_jobs::{AppRecord, PreparedRebind, ReleaseContext, RunningApps};
use synod_placement::{ConfigBinding, SecretBinding};
use synod_releases::{ReleaseCause, ReleaseDraft};
use synod_secrets::SecretError;
use synod_spec::{App, ConfigSource};
use synod_store::Txn;

use super::Deployer;
use crate::DeployError;
use crate::values::AppValues;

/// One attempt at a change. Everything that it reads becomes a condition of its transaction.
pub(super) struct PendingChange<'a> {
    pub(super) deployer: &'a Deployer,
    pub(super) note: &'a ChangeNote,
    /// The services that get other versions without an apply, by app.
    pub(super) services: BTreeMap<String, Vec<String>>,
    /// The new release of each app.
    pub(super) releases: BTreeMap<String, u64>,
    /// The service whose failed rollout the change reverts.
    pub(super) failed_service: Option<String>,
    /// The release of each app on which its jobs were prepared.
    pub(super) base_releases: BTreeMap<String, u64>,
    txn: Txn,
    /// The versions that are current after the change, by app and name.
    configs: BTreeMap<(String, String), ConfigVersion>,
    /// The versions that the change adds.
    added: Vec<ConfigBinding>,
}

impl<'a> PendingChange<'a> {
    pub(super) fn new(deployer: &'a Deployer, note: &'a ChangeNote) -> Self {
        let (services, releases, base_releases, txn, configs, added) = Default::default();
        Self {
            deployer,
            note,
            services,
            releases,
            failed_service: None,
            base_releases,
            txn,
            configs,
            added,
        }
    }

    pub(super) fn extend(&mut self, txn: Txn) {
        for compare in txn.compares {
            if !self.txn.compares.contains(&compare) {
                self.txn.compares.push(compare);
            }
        }
        self.txn.then.extend(txn.then);
    }

    pub(super) fn add_config(&mut self, app: &str, name: &str, prepared: PreparedConfig) {
        let PreparedConfig { txn, version, previous, .. } = prepared;
        if previous.is_none_or(|previous| previous.number != version.number) {
            self.added.push(ConfigBinding {
                app: app.into(),
                name: name.into(),
                version: version.number,
            });
        }
        self.configs.insert((app.to_owned(), name.to_owned()), version);
        self.extend(txn);
    }

    pub(super) async fn add_release(
        &mut self,
        draft: ReleaseDraft<'_>,
    ) -> Result<u64, DeployError> {
        let app = draft.record.app.name.clone();
        let (number, txn) = self.deployer.releases.prepare_append(draft).await?;
        self.extend(txn);
        self.releases.insert(app, number);
        Ok(number)
    }

    /// Returns the context that rollouts need to find their stable release.
    pub(super) async fn release_context(
        &mut self,
        app: &App,
        restores: Option<u64>,
    ) -> Result<ReleaseContext, DeployError> {
        let has_rollouts = app.services.values().any(|service| service.rollout.is_some());
        let mut newest = None;
        if has_rollouts && self.deployer.control.is_supported() {
            newest = self.deployer.releases.newest_number(&app.name).await?;
        }
        if let Some(number) = newest {
            self.base_releases.entry(app.name.clone()).or_insert(number);
        }
        Ok(ReleaseContext { newest, restores, failed_service: self.failed_service.clone() })
    }

    /// Reads the running apps. Fails if the record of `app` is unreadable.
    pub(super) async fn running_apps(
        &mut self,
        app: &str,
    ) -> Result<BTreeMap<String, AppRecord>, DeployError> {
        let RunningApps { records, mut unreadable, unchanged } =
            self.deployer.jobs.running_apps().await?;
        self.txn.compares.push(unchanged);
        unreadable.remove(app).map_or(Ok(records), |error| Err(DeployError::Apply(error.into())))
    }

    /// Returns an app's configurations after this change, and the versions of its secrets before it.
    pub(super) async fn values(&mut self, app: &App) -> Result<AppValues, DeployError> {
        let mut values = AppValues::default();
        for local in app.configs.keys() {
            let key = config_owner(app, local);
            if !self.configs.contains_key(&key) {
                let read = self.deployer.configs.prepare_read(&key.0, &key.1).await;
                self.add_config(
                    &key.0,
                    &key.1,
                    read.map_err(|error| explain_missing(app, local, error))?,
                );
            }
            let ConfigVersion { number, content, .. } = &self.configs[&key];
            let (app, name) = key;
            let invalid =
                |error| ConfigError::Invalid { app: app.clone(), name: name.clone(), error };
            values.documents.insert(local.clone(), content.parse().map_err(invalid)?);
            values
                .bindings
                .configs
                .insert(local.clone(), ConfigBinding { app, name, version: *number });
        }
        if !app.secrets.is_empty() {
            values.bindings.secrets = self.secret_bindings(&app.name).await?;
            values.bindings.secrets.retain(|name, _| app.secrets.contains_key(name));
        }
        Ok(values)
    }

    pub(super) async fn secret_bindings(
        &mut self,
        app: &str,
    ) -> Result<BTreeMap<String, SecretBinding>, DeployError> {
        let (bindings, unchanged) = self.deployer.secrets.bindings(app).await?;
        self.txn.compares.push(unchanged);
        Ok(bindings)
    }

    /// Decrypts the stored versions of a secret that `values` binds, so that they can be checked.
    pub(super) async fn reveal(
        &self,
        app: &str,
        name: &str,
        values: &mut AppValues,
    ) -> Result<(), DeployError> {
        let Some(binding) = values.bindings.secrets.get(name) else { return Ok(()) };
        for version in binding.previous.into_iter().chain([binding.version]) {
            if let Entry::Vacant(entry) = values.secrets.entry((name.to_owned(), version)) {
                match self.deployer.secrets.reveal(app, name, version).await {
                    // A concurrent change dropped it, so this attempt will not commit.
                    Err(SecretError::VersionDropped { .. }) => {}
                    value => {
                        entry.insert(value?);
                    }
                }
            }
        }
        Ok(())
    }

    /// Rebinds those of `apps` that declare a configuration with a new version.
    pub(super) async fn rebind_readers(
        &mut self,
        apps: &BTreeMap<String, AppRecord>,
    ) -> Result<(), DeployError> {
        for record in apps.values() {
            let changed = record.app.configs.keys().find(|local| {
                let (app, name) = config_owner(&record.app, local);
                self.added.iter().any(|added| added.app == app && added.name == name)
            });
            if let Some(name) = changed {
                let values = self.values(&record.app).await?;
                self.rebind(record, &values, ReleaseCause::Config { name: name.clone() }).await?;
            }
        }
        Ok(())
    }

    /// Gives a running app's jobs `values`, and adds a release.
    pub(super) async fn rebind(
        &mut self,
        record: &AppRecord,
        values: &AppValues,
        cause: ReleaseCause,
    ) -> Result<(), DeployError> {
        let release = self.release_context(&record.app, None).await?;
        let PreparedRebind { txn, services, stable_release } = self
            .deployer
            .jobs
            .prepare_rebind(record, &values.for_jobs(&record.app)?, &release)
            .await?;
        self.extend(txn);
        if !services.is_empty() {
            self.services.insert(record.app.name.clone(), services);
        }
        let (note, bindings) = (self.note, &values.bindings);
        self.add_release(ReleaseDraft {
            note,
            cause,
            record,
            previous: None,
            bindings,
            plan: None,
            stable_release,
        })
        .await?;
        Ok(())
    }

    /// Returns false after a conflict.
    pub(super) async fn commit(self, app: &str) -> Result<bool, DeployError> {
        let is_outdated = self
            .base_releases
            .iter()
            .any(|(app, base)| self.releases.get(app).is_some_and(|added| *added != base + 1));
        if is_outdated || !self.deployer.commit(app, self.txn).await? {
            return Ok(false);
        }
        for added in &self.added {
            self.deployer.prune(added).await;
        }
        Ok(true)
    }
}

/// Returns the app and the name in a configuration's `from`, if it has one.
pub(super) fn foreign_owner(app: &App, name: &str) -> Option<(String, String)> {
    match &app.configs.get(name)?.source {
        ConfigSource::File(_) | ConfigSource::Value(_) => None,
        ConfigSource::From { app, name } => Some((app.clone(), name.clone())),
    }
}

/// Returns the app and the name under which a configuration is stored.
pub(super) fn config_owner(app: &App, name: &str) -> (String, String) {
    foreign_owner(app, name).unwrap_or_else(|| (app.name.clone(), name.to_owned()))
}

fn explain_missing(reader: &App, local: &str, error: ConfigError) -> DeployError {
    match error {
        ConfigError::NotFound { app, name } if foreign_owner(reader, local).is_some() => {
            DeployError::MissingOwner { reader: format!("{}/{local}", reader.name), app, name }
        }
        ConfigError::NotFound { app, name } => DeployError::MissingContent { app, name },
        other => other.into(),
    }
}

//! Changes of one configuration or secret by command.

use std::collections::BTreeMap;

use synod_config::ConfigChange;
use synod_controller::ChangeNote;
use synod_jobs::{AppReadError, AppRecord};
use synod_releases::ReleaseCause;
use synod_secrets::{PreparedSecret, SecretChange};
use synod_spec::App;
use synod_store::BoxFuture;

use super::pending::{PendingChange, config_owner, foreign_owner};
use super::{Deployer, check_note, retry};
use crate::DeployError;

/// The result of changing a configuration or a secret.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ChangeOutcome {
    /// The current version. `None` after a secret was removed.
    pub version: Option<u64>,
    /// The version that was current before.
    pub previous: Option<u64>,
    pub is_changed: bool,
    /// The owner's new release, if it is running and declares the value.
    pub release: Option<u64>,
    /// The services that get the change, including stopped ones, by app.
    pub services: BTreeMap<String, Vec<String>>,
    /// The routes that use the changed secret.
    pub routes: Vec<String>,
}

impl Deployer {
    /// Returns the app and the name under which a configuration is stored, following `from`.
    pub fn config_owner<'a>(
        &'a self,
        app: &'a str,
        name: &'a str,
    ) -> BoxFuture<'a, Result<(String, String), DeployError>> {
        Box::pin(async move {
            match self.jobs.app(app).await {
                Ok(app) => Ok(config_owner(&app, name)),
                Err(AppReadError::NotFound(_)) => Ok((app.to_owned(), name.to_owned())),
                Err(error) => Err(DeployError::Apply(error.into())),
            }
        })
    }

    /// Changes a configuration, and the jobs of all apps that use it. The app need not be running.
    ///
    /// # Errors
    /// Fails if another app owns the configuration, it is not at version `expected`, or the new
    /// content is invalid or lacks a key that a service refers to.
    pub fn change_config<'a>(
        &'a self,
        app: &'a str,
        name: &'a str,
        change: &'a ConfigChange,
        expected: Option<u64>,
        note: &'a ChangeNote,
    ) -> BoxFuture<'a, Result<ChangeOutcome, DeployError>> {
        Box::pin(async move {
            check_note(note)?;
            let _turn = self.queue.acquire().await;
            let pending = || PendingChange::new(self, note);
            retry(app, || Box::pin(pending().change_config(app, name, change, expected))).await
        })
    }

    /// Changes a secret, and the jobs that use it. The app need not exist yet.
    ///
    /// # Errors
    /// Fails if a service cannot use the new value, or the secret to remove is in use.
    pub fn change_secret<'a>(
        &'a self,
        app: &'a str,
        name: &'a str,
        change: &'a SecretChange,
        note: &'a ChangeNote,
    ) -> BoxFuture<'a, Result<ChangeOutcome, DeployError>> {
        Box::pin(async move {
            check_note(note)?;
            let _turn = self.queue.acquire().await;
            let pending = || PendingChange::new(self, note);
            retry(app, || Box::pin(pending().change_secret(app, name, change))).await
        })
    }
}

impl PendingChange<'_> {
    async fn change_config(
        mut self,
        app: &str,
        name: &str,
        change: &ConfigChange,
        expected: Option<u64>,
    ) -> Result<Option<ChangeOutcome>, DeployError> {
        let apps = self.running_apps(app).await?;
        if let Some(owner) = apps.get(app).and_then(|record| foreign_owner(&record.app, name)) {
            return Err(DeployError::NotOwner {
                reader: format!("{app}/{name}"),
                app: owner.0,
                name: owner.1,
            });
        }
        let prepared =
            self.deployer.configs.prepare_change(app, name, change, expected, self.note).await?;
        let version = Some(prepared.version.number);
        let previous = prepared.previous.as_ref().map(|previous| previous.number);
        self.add_config(app, name, prepared);
        self.rebind_readers(&apps).await?;
        let is_changed = version != previous;
        self.finish(app, ChangeOutcome { version, previous, is_changed, ..Default::default() })
            .await
    }

    async fn change_secret(
        mut self,
        app: &str,
        name: &str,
        change: &SecretChange,
    ) -> Result<Option<ChangeOutcome>, DeployError> {
        let record = self.running_apps(app).await?.remove(app);
        let before = self.secret_bindings(app).await?.remove(name);
        let prepared = self.deployer.secrets.prepare(app, name, change, self.note).await?;
        let mut outcome = ChangeOutcome {
            version: prepared.binding.map(|binding| binding.version),
            previous: before.map(|binding| binding.version),
            is_changed: prepared.binding != before,
            ..ChangeOutcome::default()
        };
        if let Some(record) =
            record.filter(|record| outcome.is_changed && record.app.secrets.contains_key(name))
        {
            self.rebind_secret(&record, name, &prepared).await?;
            outcome.routes = record.app.routes_using_secret(name);
        }
        self.extend(prepared.txn);
        self.finish(app, outcome).await
    }

    async fn rebind_secret(
        &mut self,
        record: &AppRecord,
        name: &str,
        prepared: &PreparedSecret,
    ) -> Result<(), DeployError> {
        if prepared.binding.is_none() {
            check_unused(&record.app, name)?;
        }
        let mut values = self.values(&record.app).await?;
        values.set_secret(name, prepared);
        self.reveal(&record.app.name, name, &mut values).await?;
        self.rebind(record, &values, ReleaseCause::Secret { name: name.to_owned() }).await
    }

    async fn finish(
        self,
        app: &str,
        outcome: ChangeOutcome,
    ) -> Result<Option<ChangeOutcome>, DeployError> {
        let (release, services) = (self.releases.get(app).copied(), self.services.clone());
        Ok(self.commit(app).await?.then_some(ChangeOutcome { release, services, ..outcome }))
    }
}

fn check_unused(app: &App, name: &str) -> Result<(), DeployError> {
    let users = app.services.values().filter(|service| service.secret_names().contains(name));
    let routes = app.routes_using_secret(name).into_iter().map(|route| format!("route {route}"));
    let users: Vec<_> = users.map(|service| service.name.clone()).chain(routes).collect();
    if users.is_empty() {
        return Ok(());
    }
    Err(DeployError::SecretInUse { app: app.name.clone(), name: name.to_owned(), users })
}

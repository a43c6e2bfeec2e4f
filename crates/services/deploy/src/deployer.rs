//! The entry point for changes, and their common steps.

use std::collections::BTreeSet;
use std::sync::Arc;

use synod_config::{ConfigStore, VERSIONS_KEPT};
use synod_controller::{ChangeNote, ControlKeyspace};
use synod_jobs::{ApplyError, Jobs};
use synod_keyspace::Error as KeyspaceError;
use synod_placement::ConfigBinding;
use synod_releases::ReleaseStore;
use synod_secrets::SecretStore;
use synod_store::{BoxFuture, Error as StoreError, Txn};
use tokio::sync::Semaphore;

use crate::DeployError;

pub use apply::DeployRequest;
pub use change::ChangeOutcome;
pub use revert::RevertOutcome;

mod apply;
mod change;
mod pending;
mod revert;
#[cfg(test)]
mod tests;

/// The number of attempts for a change that conflicts with concurrent writes.
const ATTEMPTS_MAX: usize = 16;

/// The number of versions between two prunings of a configuration, which read all releases.
const PRUNE_INTERVAL: u64 = 10;

/// Applies manifests, and changes configurations and secrets. Cheap to clone.
///
/// Cancel safety: if the future of a change is dropped, all or none of it has committed.
#[derive(Clone)]
pub struct Deployer {
    control: ControlKeyspace,
    configs: ConfigStore,
    secrets: SecretStore,
    releases: ReleaseStore,
    jobs: Jobs,
    /// Queues this process's changes of configurations and secrets, so that a burst of them does
    /// not exhaust its attempts. Correctness rests on the transactions' conditions alone.
    queue: Arc<Semaphore>,
}

impl Deployer {
    #[must_use]
    pub fn new(control: ControlKeyspace, secrets: SecretStore) -> Self {
        Self {
            configs: ConfigStore::new(control.clone()),
            secrets,
            releases: ReleaseStore::new(control.clone()),
            jobs: Jobs::new(control.store().clone()),
            queue: Arc::new(Semaphore::new(1)),
            control,
        }
    }

    #[must_use]
    pub fn control(&self) -> &ControlKeyspace {
        &self.control
    }

    #[must_use]
    pub fn configs(&self) -> &ConfigStore {
        &self.configs
    }

    #[must_use]
    pub fn secrets(&self) -> &SecretStore {
        &self.secrets
    }

    #[must_use]
    pub fn releases(&self) -> &ReleaseStore {
        &self.releases
    }

    /// Returns false after a conflict.
    async fn commit(&self, app: &str, txn: Txn) -> Result<bool, DeployError> {
        if txn.then.is_empty() {
            return Ok(true);
        }
        match self.control.store().txn(txn).await {
            Ok(response) => Ok(response.succeeded),
            Err(
                limit @ (StoreError::TooLarge { .. }
                | StoreError::Rejected(KeyspaceError::TooManyOps { .. })),
            ) => Err(DeployError::TooLarge { app: app.to_owned(), limit }),
            Err(error) => Err(error.into()),
        }
    }

    /// Prunes the history behind a new version, if that is due. This needs no condition, because
    /// new jobs and releases name current versions only.
    async fn prune(&self, added: &ConfigBinding) {
        let is_due =
            added.version > VERSIONS_KEPT as u64 && added.version.is_multiple_of(PRUNE_INTERVAL);
        if is_due && let Err(error) = self.try_prune(&added.app, &added.name).await {
            tracing::warn!(app = added.app, config = added.name, %error, "failed to prune old versions");
        }
    }

    async fn try_prune(&self, app: &str, name: &str) -> Result<(), DeployError> {
        let mut pinned = BTreeSet::new();
        for release in self.releases.list_all().await? {
            let bindings = release.bindings.configs.into_values();
            let named = bindings.filter(|binding| binding.app == app && binding.name == name);
            pinned.extend(named.map(|binding| binding.version));
        }
        Ok(self.configs.prune(app, name, &pinned).await?)
    }
}

/// Repeats `attempt` while it reports a conflict by returning `None`. Errors are not retried, since
/// a change with an unknown outcome may have committed.
async fn retry<'a, T>(
    app: &str,
    attempt: impl Fn() -> BoxFuture<'a, Result<Option<T>, DeployError>>,
) -> Result<T, DeployError> {
    for _ in 0..ATTEMPTS_MAX {
        if let Some(outcome) = attempt().await? {
            return Ok(outcome);
        }
    }
    Err(ApplyError::Conflict { app: app.to_owned() }.into())
}

fn check_note(note: &ChangeNote) -> Result<(), DeployError> {
    if note.is_valid() { Ok(()) } else { Err(DeployError::InvalidNote) }
}

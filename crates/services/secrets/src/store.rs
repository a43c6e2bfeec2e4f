//! Reads secrets from the store.

mod keys;
mod prepare;

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use synod_controller::{ControlKeyspace, RangeWatcher};
use synod_placement::SecretBinding;
use synod_store::{Compare, CompareOp, KeyCheck, KeyRange, KeyspaceId, Revision};

pub use self::keys::{RootKeyReplicator, RootKeyStatus};
pub use self::prepare::{PreparedSecret, SecretChange};
use crate::keyring::KEYRING_KEY;
use crate::record::{
    SECRETS_PREFIX, SecretListing, SecretRecord, StoredValue, secret_key, value_context,
};
use crate::{SecretError, SecretInfo, SecretValue, SecretVersion};

/// The secrets of all apps. Callers validate the names of apps and secrets.
#[derive(Clone)]
pub struct SecretStore {
    control: ControlKeyspace,
    data_dir: Arc<Path>,
    is_dry_run: bool,
    replicator: Option<RootKeyReplicator>,
}

impl SecretStore {
    /// Creates a handle, without touching the store or the directory.
    pub fn new(control: ControlKeyspace, data_dir: impl Into<PathBuf>) -> Self {
        Self { control, data_dir: data_dir.into().into(), is_dry_run: false, replicator: None }
    }

    /// Returns a handle for plans, which creates no keys. Do not commit what it prepares.
    #[must_use]
    pub fn dry_run(&self) -> Self {
        Self { is_dry_run: true, ..self.clone() }
    }

    /// Returns the app's secrets that have a value, by name.
    ///
    /// # Errors
    /// Fails if the store or the key file cannot be read.
    pub async fn list(&self, app: &str) -> Result<Vec<SecretInfo>, SecretError> {
        let listing = self.read(KeyRange::prefix(secret_key(app, ""))).await?;
        let roots = self.root_keys().await?;
        let infos = listing.secrets.iter().filter_map(|((_, name), record)| {
            let (binding, last) = (record.binding()?, record.history.last()?);
            Some(SecretInfo {
                name: name.clone(),
                version: binding.version,
                previous: binding.previous,
                origin: last.origin,
                note: last.note.clone(),
                generated: record.generate_bytes.is_some(),
                readable: listing.is_readable(record, &roots),
            })
        });
        Ok(infos.collect())
    }

    /// Returns the versions of the app's secrets, and a condition that holds until one changes.
    ///
    /// # Errors
    /// Fails if the store cannot be read.
    pub async fn bindings(
        &self,
        app: &str,
    ) -> Result<(BTreeMap<String, SecretBinding>, Compare), SecretError> {
        let range = KeyRange::prefix(secret_key(app, ""));
        let SecretListing { secrets, secrets_revision, .. } = self.read(range.clone()).await?;
        let bindings =
            secrets.into_iter().filter_map(|((_, name), record)| Some((name, record.binding()?)));
        Ok((bindings.collect(), unchanged_since(self.control.id().await?, range, secrets_revision)))
    }

    /// Returns a secret's history, newest first.
    ///
    /// # Errors
    /// Fails if the secret never existed, or the store cannot be read.
    pub async fn history(&self, app: &str, name: &str) -> Result<Vec<SecretVersion>, SecretError> {
        let (record, _) = self.read_secret(app, name).await?;
        if record.history.is_empty() {
            return Err(SecretError::NotFound { app: app.into(), name: name.into() });
        }
        Ok(record.history.into_iter().rev().collect())
    }

    /// Decrypts the current or the previous version.
    ///
    /// # Errors
    /// Fails for any other version, or if the root key is missing.
    pub async fn reveal(
        &self,
        app: &str,
        name: &str,
        version: u64,
    ) -> Result<SecretValue, SecretError> {
        let (record, listing) = self.read_secret(app, name).await?;
        let Some(stored) = record.values().find(|value| value.version == version) else {
            return Err(SecretError::VersionDropped {
                app: app.into(),
                name: name.into(),
                version,
            });
        };
        let (roots, context) = (self.root_keys().await?, value_context(app, name, version));
        let value = listing.keyring.decrypt(&roots, &context, &stored.ciphertext)?;
        value
            .map(SecretValue::new)
            .ok_or_else(|| SecretError::Unreadable { app: app.into(), name: name.into() })
    }

    /// Decrypts the app's current values, by name. A value that cannot be decrypted is `None`.
    ///
    /// # Errors
    /// Fails if the store or the key file cannot be read.
    pub async fn current_values(
        &self,
        app: &str,
    ) -> Result<BTreeMap<String, Option<SecretValue>>, SecretError> {
        let listing = self.read(KeyRange::prefix(secret_key(app, ""))).await?;
        let roots = self.root_keys().await?;
        let values = listing.secrets.iter().filter_map(|((_, name), record)| {
            let stored = record.current.as_ref()?;
            let context = value_context(app, name, stored.version);
            let value = listing.keyring.decrypt(&roots, &context, &stored.ciphertext);
            Some((name.clone(), value.ok().flatten().map(SecretValue::new)))
        });
        Ok(values.collect())
    }

    /// Returns the name, the current and the previous value of each of `names`, at one revision.
    /// Omits what has no value or cannot be decrypted.
    ///
    /// # Errors
    /// Fails if the store or the key file cannot be read.
    pub async fn reveal_all(
        &self,
        app: &str,
        names: &BTreeSet<&str>,
    ) -> Result<Vec<(String, SecretValue, Option<SecretValue>)>, SecretError> {
        let listing = self.read(KeyRange::prefix(secret_key(app, ""))).await?;
        let roots = self.root_keys().await?;
        let named = listing.secrets.iter().filter(|((_, name), _)| names.contains(name.as_str()));
        let values = named.filter_map(|((_, name), record)| {
            let decrypt = |stored: &StoredValue| {
                let context = value_context(app, name, stored.version);
                listing
                    .keyring
                    .decrypt(&roots, &context, &stored.ciphertext)
                    .ok()?
                    .map(SecretValue::new)
            };
            let previous = record.previous.as_ref().and_then(decrypt);
            Some((name.clone(), decrypt(record.current.as_ref()?)?, previous))
        });
        Ok(values.collect())
    }

    /// Watches the secrets of all apps.
    ///
    /// # Errors
    /// Fails if the store fails.
    pub async fn watch(&self) -> Result<RangeWatcher, SecretError> {
        let (store, keyspace) = (self.control.store().clone(), self.control.id().await?);
        Ok(RangeWatcher::new(store, keyspace, [KeyRange::prefix(SECRETS_PREFIX)]))
    }

    /// Returns an empty record for a secret that never existed.
    async fn read_secret(
        &self,
        app: &str,
        name: &str,
    ) -> Result<(SecretRecord, SecretListing), SecretError> {
        let mut listing = self.read(KeyRange::key(secret_key(app, name))).await?;
        Ok((listing.secrets.pop().unwrap_or_default().1, listing))
    }

    /// Reads the secrets in `range` and the keyring, at one revision.
    async fn read(&self, range: KeyRange) -> Result<SecretListing, SecretError> {
        self.read_ranges(&[range, KeyRange::key(KEYRING_KEY)]).await
    }

    async fn read_ranges(&self, ranges: &[KeyRange]) -> Result<SecretListing, SecretError> {
        let keyspace = self.control.id().await?;
        let listing = synod_controller::list(&**self.control.store(), keyspace, ranges).await?;
        Ok(SecretListing::decode(&listing.kvs)?)
    }
}

/// The condition would miss a deletion, but this crate deletes no keys.
fn unchanged_since(keyspace: KeyspaceId, range: KeyRange, revision: Revision) -> Compare {
    let check = KeyCheck::ModRevision(CompareOp::Less, Revision::new(revision.get() + 1));
    Compare { keyspace, range, check }
}

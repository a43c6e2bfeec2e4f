//! Creates and rotates the keys.

use std::path::Path;
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use synod_controller::VersionedRecord;
use synod_crypto::random;
use synod_store::{BoxFuture, Compare, KeyRange, Op, Put, Txn};

use super::{SecretStore, unchanged_since};
use crate::keyring::{DataKey, KEYRING_KEY, Keyring};
use crate::record::{SECRETS_PREFIX, TLS_APP};
use crate::root_key::file_error;
use crate::{ROOT_KEY_FILE, RootKeys, SecretError};

/// The root key that a store uses, and the secrets that a daemon lacks the key for.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct RootKeyStatus {
    /// The id of the root key for new values. There is none before the first secret.
    pub id: Option<String>,
    /// The secrets that this daemon cannot decrypt, as `APP/NAME`.
    pub unreadable: Vec<String>,
}

/// Makes root keys durable on the other servers of a cluster.
pub type RootKeyReplicator =
    Arc<dyn Fn(&RootKeys) -> BoxFuture<'_, Result<(), SecretError>> + Send + Sync>;

impl SecretStore {
    /// Makes a rotation call `replicator` before the store uses the new key.
    #[must_use]
    pub fn with_replicator(self, replicator: Option<RootKeyReplicator>) -> Self {
        Self { replicator, ..self }
    }

    /// Adds keys to the key file.
    pub async fn add_root_keys(&self, keys: RootKeys) -> Result<(), SecretError> {
        self.in_data_dir(move |data_dir| keys.add_to(data_dir)).await.map(drop)
    }

    /// # Errors
    /// Fails if the store or the key file cannot be read.
    pub async fn key_status(&self) -> Result<RootKeyStatus, SecretError> {
        let mut listing = self.read(KeyRange::prefix(SECRETS_PREFIX)).await?;
        // Certificates are issued again when they are needed.
        listing.secrets.retain(|((app, _), _)| app != TLS_APP);
        let unreadable = listing.unreadable(&self.root_keys().await?);
        Ok(RootKeyStatus { id: listing.keyring.active_root().map(str::to_owned), unreadable })
    }

    /// Switches the store to a new root key and a new data key.
    ///
    /// # Errors
    /// Fails if this daemon lacks the current root key, unless `force` is set.
    pub async fn rotate_key(&self, force: bool) -> Result<(), SecretError> {
        let new_root = random()?;
        loop {
            let (mut keyring, roots, guard) = self.read_keys().await?;
            if !force {
                self.check_root(&keyring, &roots)?;
            }
            keyring.rotate(&roots, &new_root)?;
            let new_keys = RootKeys(vec![new_root]);
            if let Some(replicate) = &self.replicator {
                // A server that joins through this one meanwhile copies the file.
                self.add_root_keys(new_keys.clone()).await?;
                replicate(&new_keys).await?;
            }
            if self.write_keys(keyring, new_keys, guard).await? {
                return Ok(());
            }
        }
    }

    /// Returns the key for new values, which it creates if needed, and a condition that holds until
    /// the key is rotated.
    pub(super) async fn active_key(&self) -> Result<(DataKey, Compare), SecretError> {
        loop {
            let (mut keyring, mut roots, guard) = self.read_keys().await?;
            self.check_root(&keyring, &roots)?;
            match keyring.active_key(&roots)? {
                Some(key) if !keyring.restored => return Ok((key, guard)),
                Some(_) => {}
                None => {
                    // A new store uses an imported key, which its other daemons may have too.
                    let imported = roots.0.last().filter(|_| !keyring.restored).copied();
                    let root = imported.map_or_else(random, Ok)?;
                    keyring.rotate(&roots, &root)?;
                    roots.0.push(root);
                }
            }
            match keyring.active_key(&roots)? {
                Some(key) if self.is_dry_run => return Ok((key, guard)),
                _ => self.write_keys(keyring, roots, guard).await?,
            };
        }
    }

    /// Reads the key file. Call this after reading the keyring, so that the file has every key that
    /// the keyring names. The file is not cached, so an import takes effect at once.
    pub async fn root_keys(&self) -> Result<RootKeys, SecretError> {
        self.in_data_dir(RootKeys::load).await
    }

    fn check_root(&self, keyring: &Keyring, roots: &RootKeys) -> Result<(), SecretError> {
        match keyring.active_root() {
            Some(id) if roots.find(id).is_none() && !keyring.restored => {
                let path = self.data_dir.join(ROOT_KEY_FILE);
                Err(SecretError::KeyMismatch { id: id.to_owned(), path })
            }
            _ => Ok(()),
        }
    }

    async fn read_keys(&self) -> Result<(Keyring, RootKeys, Compare), SecretError> {
        let range = KeyRange::key(KEYRING_KEY);
        let listing = self.read_ranges(std::slice::from_ref(&range)).await?;
        let guard = unchanged_since(self.control.id().await?, range, listing.keyring_revision);
        Ok((listing.keyring, self.root_keys().await?, guard))
    }

    /// Makes `roots` durable, and only then stores the keyring. Returns whether `guard` held.
    async fn write_keys(
        &self,
        mut keyring: Keyring,
        roots: RootKeys,
        guard: Compare,
    ) -> Result<bool, SecretError> {
        self.add_root_keys(roots).await?;
        keyring.restored = false;
        let put = Op::Put(Put::new(guard.keyspace, KEYRING_KEY, keyring.encode()));
        Ok(self.control.store().txn(Txn::new(vec![put]).when(guard)).await?.succeeded)
    }

    async fn in_data_dir<T: Send + 'static>(
        &self,
        operation: impl FnOnce(&Path) -> Result<T, SecretError> + Send + 'static,
    ) -> Result<T, SecretError> {
        let data_dir = self.data_dir.clone();
        let result = tokio::task::spawn_blocking(move || operation(&data_dir)).await;
        result.map_err(|error| file_error(&self.data_dir.join(ROOT_KEY_FILE), &error))?
    }
}

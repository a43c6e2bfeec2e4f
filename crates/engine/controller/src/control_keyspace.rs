//! The keyspace of configurations, secrets and releases.

use std::sync::{Arc, OnceLock};

use synod_store::{Error, KeyspaceId, Store};

/// A handle to the keyspace `control`. Clones share the cached id.
///
/// The keyspace is separate from `synod`, all of which the control loop mirrors. Like `synod`, it
/// has no quota, which could block a rollback or the rotation of a leaked secret. Its users bound
/// their own histories.
#[derive(Clone)]
pub struct ControlKeyspace {
    store: Arc<dyn Store>,
    id: Arc<OnceLock<KeyspaceId>>,
}

impl ControlKeyspace {
    pub const NAME: &str = "control";

    #[must_use]
    pub fn new(store: Arc<dyn Store>) -> Self {
        Self { store, id: Arc::default() }
    }

    #[must_use]
    pub fn store(&self) -> &Arc<dyn Store> {
        &self.store
    }

    /// Whether the store can hold the keyspace. etcd cannot.
    #[must_use]
    pub fn is_supported(&self) -> bool {
        self.store.capabilities().keyspaces
    }

    /// Returns the keyspace's id. The first call is a write, which creates the keyspace if needed.
    ///
    /// # Errors
    /// Fails with [`Error::Unsupported`] on etcd, or if the store fails.
    pub async fn id(&self) -> Result<KeyspaceId, Error> {
        if let Some(id) = self.id.get() {
            return Ok(*id);
        }
        if !self.is_supported() {
            let feature = "configurations, secrets and releases; use Synod's own store instead of \
                 `--store etcd://`";
            return Err(Error::Unsupported { feature: feature.into() });
        }
        let id = self.store.create_keyspace(Self::NAME, 0).await?;
        Ok(*self.id.get_or_init(|| id))
    }
}

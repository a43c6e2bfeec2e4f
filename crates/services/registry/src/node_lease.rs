//! The lease of a node, kept alive for as long as its agent runs.

use std::sync::Arc;
use std::time::Duration;

use synod_controller::{StoreBackoff, renew};
use synod_keyspace::Error as KeyspaceError;
use synod_store::{Error as StoreError, LeaseId, Store};
use tokio::sync::watch;

use crate::Error;

/// The time after which a dead node's keys expire.
pub const NODE_LEASE_TTL: Duration = Duration::from_secs(10);

/// The lease to which all keys of a node are attached.
///
/// If the lease is lost, for example after a long pause or a restore, the keys are deleted. A new
/// lease is then granted, and [subscribers](NodeLease::subscribe) must write their keys again.
pub struct NodeLease {
    store: Arc<dyn Store>,
    ttl: Duration,
    current: watch::Sender<LeaseId>,
}

impl NodeLease {
    /// Grants the first lease. `ttl` is usually [`NODE_LEASE_TTL`], and at least 1 s.
    ///
    /// # Errors
    /// Fails if `ttl` is out of range or the store fails.
    pub async fn grant(store: Arc<dyn Store>, ttl: Duration) -> Result<Self, Error> {
        let granted = store.lease_grant(None, ttl).await?;
        Ok(Self { store, ttl, current: watch::Sender::new(granted.id) })
    }

    /// Returns the current lease.
    #[must_use]
    pub fn id(&self) -> LeaseId {
        *self.current.borrow()
    }

    /// Watches the current lease. A change means that the previous lease and its keys were lost.
    #[must_use]
    pub fn subscribe(&self) -> watch::Receiver<LeaseId> {
        self.current.subscribe()
    }

    /// Renews the lease forever, and replaces it when it is lost. Run this as a separate task.
    ///
    /// Cancel safety: dropping the future stops the renewals. Unless it is
    /// [revoked](NodeLease::revoke), the lease lasts until it expires, so an agent that restarts in
    /// time keeps its keys.
    pub async fn keep_alive(&self) {
        loop {
            renew(&*self.store, self.id(), self.ttl).await;
            let lease = self.replace().await;
            let lost = self.current.send_replace(lease);
            tracing::warn!(%lost, %lease, "the node's lease was lost and replaced");
        }
    }

    async fn replace(&self) -> LeaseId {
        let mut backoff = StoreBackoff::default();
        loop {
            match self.store.lease_grant(None, self.ttl).await {
                Ok(granted) => return granted.id,
                Err(error) => {
                    tracing::warn!(%error, "failed to replace the node's lost lease; retrying");
                }
            }
            backoff.wait().await;
        }
    }

    /// Revokes the lease, which deletes its keys.
    ///
    /// # Errors
    /// Fails if the store fails. An expired lease is not an error.
    pub async fn revoke(&self) -> Result<(), Error> {
        match self.store.lease_revoke(self.id()).await {
            Err(StoreError::Rejected(KeyspaceError::LeaseNotFound(_))) => Ok(()),
            revoked => Ok(revoked?),
        }
    }
}

//! Allows one migration per prefix at a time. Each migration holds a lease at the target as its
//! lock. The newest revokes the other migrations' leases, which makes them stop.
//!
//! A forgotten migration would do harm after the cut-over. Clients then renew their leases at the
//! target, so the leases expire at the source. The migration would mirror that by revoking them at
//! the target, and so release the clients' locks.

use std::cell::Cell;
use std::time::{Duration, Instant};

use synod_keyspace::Error as KeyspaceError;
use synod_store::{Error, LeaseId, Store};
use tokio::time::sleep;

use crate::client::{MigrationClient, MigrationError, none_if_missing, with_retries};

/// The time after which the lock of a killed migration expires. A migration that is cut off from
/// the target for this long stops.
const TTL: Duration = Duration::from_secs(60);
/// The time for which the lock is trusted after a renewal.
const RENEW_INTERVAL: Duration = Duration::from_secs(1);
/// The random bits of the lease id. The other bits are a hash of the prefix.
const RANDOM_BITS_MASK: u64 = (1 << 20) - 1;

pub(crate) struct MigrationLock {
    target: MigrationClient,
    id: LeaseId,
    confirmed_at: Cell<Option<Instant>>,
}

impl MigrationLock {
    /// Creates the lock for `prefix`. Different prefixes can be migrated concurrently.
    pub(crate) fn new(target: &MigrationClient, prefix: &str) -> std::io::Result<Self> {
        let prefix_hash = synod_base::checksum(0, format!("synod migrate {prefix}").as_bytes());
        let random = u64::from_le_bytes(synod_sys::random::bytes()?);
        // etcd's lease ids are positive.
        let id = LeaseId::new((prefix_hash >> 1) & !RANDOM_BITS_MASK | random & RANDOM_BITS_MASK);
        Ok(Self { target: target.clone(), id, confirmed_at: Cell::new(None) })
    }

    /// Acquires the lock, and preempts any other migration of the same prefix.
    pub(crate) async fn acquire(&self) -> Result<(), Error> {
        match with_retries(async || self.target.store.lease_grant(Some(self.id), TTL).await).await {
            // The lease exists if the response to an earlier attempt was lost.
            Ok(_) | Err(Error::Rejected(KeyspaceError::LeaseExists(_))) => {}
            Err(error) => return Err(error),
        }
        let is_other = |id: &LeaseId| *id != self.id && has_same_prefix_hash(*id, self.id);
        let leases = with_retries(async || self.target.store.leases().await).await?;
        for other in leases.into_iter().filter(is_other) {
            none_if_missing(
                with_retries(async || self.target.store.lease_revoke(other).await).await,
            )?;
        }
        Ok(())
    }

    /// Fails if another migration has taken over. Call this before each write to the target.
    pub(crate) async fn confirm(&self) -> Result<(), MigrationError> {
        match self.confirmed_at.get() {
            Some(confirmed_at) if confirmed_at.elapsed() < RENEW_INTERVAL => Ok(()),
            _ => self.renew().await,
        }
    }

    /// Like [`Self::confirm`], but always checks with the target.
    pub(crate) async fn renew(&self) -> Result<(), MigrationError> {
        let sent_at = Instant::now();
        let renewed =
            with_retries(async || self.target.store.lease_keep_alive(self.id).await).await;
        if none_if_missing(renewed)?.is_none() {
            return Err(MigrationError::Superseded);
        }
        self.confirmed_at.set(Some(sent_at));
        Ok(())
    }

    /// Renews the lock until another migration takes over.
    pub(crate) async fn renew_loop(&self) -> MigrationError {
        loop {
            // An unreachable target is not an error while there is nothing to write.
            if let Err(MigrationError::Superseded) = self.confirm().await {
                return MigrationError::Superseded;
            }
            sleep(RENEW_INTERVAL).await;
        }
    }

    pub(crate) async fn release(&self) {
        // If this fails, the lease expires.
        let _ = self.target.store.lease_revoke(self.id).await;
    }
}

fn has_same_prefix_hash(one: LeaseId, other: LeaseId) -> bool {
    one.get() & !RANDOM_BITS_MASK == other.get() & !RANDOM_BITS_MASK
}

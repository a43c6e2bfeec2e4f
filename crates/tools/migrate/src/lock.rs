//! One migration at a time: the newest has a mark at the target, a lease of its own. It ends the marks of
//! others, and they end when they miss theirs.
//!
//! One that was forgotten would do harm after the cut-over. Whoever holds a lease renews it at the target then,
//! so it runs out at the source, and what followed the source on would end it at the target, too, with the
//! lock that hangs on it.

use std::cell::Cell;
use std::time::{Duration, Instant};

use synod_keyspace::Error as Refusal;
use synod_store::{Error, LeaseId, Store};
use tokio::time::sleep;

use crate::client::{MigrationClient, MigrationError, none_if_missing, with_retries};

/// How long the mark of one that was killed stays. One that is cut off from the target for so long ends.
const TTL: Duration = Duration::from_secs(60);
/// How long the mark is relied on without a look.
const RENEW_INTERVAL: Duration = Duration::from_secs(1);
/// What tells marks of the same keys apart.
const RANDOM_BITS: u64 = (1 << 20) - 1;

pub(crate) struct MigrationLock {
    target: MigrationClient,
    id: LeaseId,
    confirmed_at: Cell<Option<Instant>>,
}

impl MigrationLock {
    /// A mark for a migration of the keys that begin with `prefix`. Parts may move beside each other.
    pub(crate) fn new(target: &MigrationClient, prefix: &str) -> std::io::Result<Self> {
        let prefix_hash = synod_base::checksum(0, format!("synod migrate {prefix}").as_bytes());
        let random = u64::from_le_bytes(synod_sys::random::bytes()?);
        // Etcd's ids are positive.
        let id = LeaseId::new((prefix_hash >> 1) & !RANDOM_BITS | random & RANDOM_BITS);
        Ok(Self { target: target.clone(), id, confirmed_at: Cell::new(None) })
    }

    /// Takes over from whoever moves the same keys.
    pub(crate) async fn acquire(&self) -> Result<(), Error> {
        match with_retries(async || self.target.store.lease_grant(Some(self.id), TTL).await).await {
            // An answer was lost.
            Ok(_) | Err(Error::Rejected(Refusal::LeaseExists(_))) => {}
            Err(error) => return Err(error),
        }
        let is_other = |id: &LeaseId| *id != self.id && has_same_prefix(*id, self.id);
        let leases = with_retries(async || self.target.store.leases().await).await?;
        for other in leases.into_iter().filter(is_other) {
            none_if_missing(
                with_retries(async || self.target.store.lease_revoke(other).await).await,
            )?;
        }
        Ok(())
    }

    /// Fails when another migration has taken over. To be asked before each change of the target.
    pub(crate) async fn confirm(&self) -> Result<(), MigrationError> {
        match self.confirmed_at.get() {
            Some(confirmed_at) if confirmed_at.elapsed() < RENEW_INTERVAL => Ok(()),
            _ => self.renew().await,
        }
    }

    /// The same, as of now.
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

    /// Confirms it until another migration has taken over.
    pub(crate) async fn renew_loop(&self) -> MigrationError {
        loop {
            // A target that is away ends nothing as long as there is nothing to write.
            if let Err(MigrationError::Superseded) = self.confirm().await {
                return MigrationError::Superseded;
            }
            sleep(RENEW_INTERVAL).await;
        }
    }

    /// Leaves nothing behind.
    pub(crate) async fn release(&self) {
        // It ends by itself, too.
        let _ = self.target.store.lease_revoke(self.id).await;
    }
}

fn has_same_prefix(one: LeaseId, other: LeaseId) -> bool {
    one.get() & !RANDOM_BITS == other.get() & !RANDOM_BITS
}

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

use crate::side::{Side, Stop, found, patiently};

/// How long the mark of one that was killed stays. One that is cut off from the target for so long ends.
const TTL: Duration = Duration::from_secs(60);
/// How long the mark is relied on without a look.
const LOOK: Duration = Duration::from_secs(1);
/// What tells marks of the same keys apart.
const OWN_BITS: u64 = (1 << 20) - 1;

pub(crate) struct Mark {
    target: Side,
    id: LeaseId,
    seen: Cell<Option<Instant>>,
}

impl Mark {
    /// A mark for a migration of the keys that begin with `prefix`. Parts may move beside each other.
    pub(crate) fn new(target: &Side, prefix: &str) -> std::io::Result<Self> {
        let keys = synod_base::checksum(0, format!("synod migrate {prefix}").as_bytes());
        let own = u64::from_le_bytes(synod_sys::random::bytes()?);
        // Etcd's ids are positive.
        let id = LeaseId::new((keys >> 1) & !OWN_BITS | own & OWN_BITS);
        Ok(Self { target: target.clone(), id, seen: Cell::new(None) })
    }

    /// Takes over from whoever moves the same keys.
    pub(crate) async fn set(&self) -> Result<(), Error> {
        match patiently(async || self.target.store.lease_grant(Some(self.id), TTL).await).await {
            // An answer was lost.
            Ok(_) | Err(Error::Rejected(Refusal::LeaseExists(_))) => {}
            Err(error) => return Err(error),
        }
        let is_other = |id: &LeaseId| *id != self.id && is_alike(*id, self.id);
        let leases = patiently(async || self.target.store.leases().await).await?;
        for other in leases.into_iter().filter(is_other) {
            found(patiently(async || self.target.store.lease_revoke(other).await).await)?;
        }
        Ok(())
    }

    /// Fails when another migration has taken over. To be asked before each change of the target.
    pub(crate) async fn confirm(&self) -> Result<(), Stop> {
        match self.seen.get() {
            Some(seen) if seen.elapsed() < LOOK => Ok(()),
            _ => self.look().await,
        }
    }

    /// The same, as of now.
    pub(crate) async fn look(&self) -> Result<(), Stop> {
        let asked = Instant::now();
        let renewed = patiently(async || self.target.store.lease_keep_alive(self.id).await).await;
        if found(renewed)?.is_none() {
            return Err(Stop::Overtaken);
        }
        self.seen.set(Some(asked));
        Ok(())
    }

    /// Confirms it until another migration has taken over.
    pub(crate) async fn keep(&self) -> Stop {
        loop {
            // A target that is away ends nothing as long as there is nothing to write.
            if let Err(Stop::Overtaken) = self.confirm().await {
                return Stop::Overtaken;
            }
            sleep(LOOK).await;
        }
    }

    /// Leaves nothing behind.
    pub(crate) async fn remove(&self) {
        // It ends by itself, too.
        let _ = self.target.store.lease_revoke(self.id).await;
    }
}

fn is_alike(one: LeaseId, other: LeaseId) -> bool {
    one.get() & !OWN_BITS == other.get() & !OWN_BITS
}

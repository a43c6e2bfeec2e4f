//! Leases: the target's have the source's ids and times, and live as long as those do.
//!
//! Until the cut-over, whoever holds a lease renews it at the source. So it is renewed for them here, and
//! has its full time when they come over, as it has after a change of leaders.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use futures_util::{StreamExt, TryStreamExt, stream};
use synod_keyspace::Error as Refusal;
use synod_store::{Error, LeaseId, Store};

use crate::client::{MigrationClient, MigrationError, none_if_missing, with_retries};
use crate::lock::MigrationLock;

/// How often it is looked which leases are to be renewed. The shortest live for about two seconds.
const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// Leases asked for at once: over half a second there and back, a thousand in some seconds.
const CONCURRENCY: usize = 128;

pub(crate) struct LeaseMirror {
    source: MigrationClient,
    target: MigrationClient,
    /// Whether only some of the keys move. The others may have moved before, and the owners of their leases
    /// with them.
    is_partial: bool,
    /// Those that were brought, with the time when they are to be renewed.
    copied: RefCell<BTreeMap<LeaseId, Instant>>,
}

impl LeaseMirror {
    pub(crate) fn new(
        source: &MigrationClient,
        target: &MigrationClient,
        is_partial: bool,
    ) -> Self {
        let (source, target) = (source.clone(), target.clone());
        Self { source, target, is_partial, copied: RefCell::default() }
    }

    /// They may not be there any more.
    pub(crate) fn reset(&self) {
        self.copied.borrow_mut().clear();
    }

    /// Brings those that the target lacks, and ends what has ended at the source.
    pub(crate) async fn sync(&self, lock: &MigrationLock) -> Result<(), MigrationError> {
        let listed = with_retries(async || self.source.store.leases().await).await?;
        let listed: BTreeSet<LeaseId> = listed.into_iter().collect();
        self.copy(&listed).await?;
        let missing: BTreeSet<LeaseId> =
            self.copied.borrow().keys().filter(|id| !listed.contains(id)).copied().collect();
        if !missing.is_empty() {
            lock.confirm().await?;
        }
        Ok(for_each_concurrent(&missing, async |id| self.remove(id).await).await?)
    }

    /// Sees to it that the target has these leases, as far as the source still does.
    pub(crate) async fn copy(&self, ids: &BTreeSet<LeaseId>) -> Result<(), Error> {
        let new_ids = ids.iter().filter(|id| !self.is_copied(**id)).copied().collect();
        for_each_concurrent(&new_ids, async |id| {
            let Some(ttl) = self.ttl_at_source(id).await? else { return Ok(()) };
            let grant = async || self.target.store.lease_grant(Some(id), ttl).await;
            match with_retries(grant).await {
                // An interrupted migration has brought it, or an answer was lost.
                Ok(_) | Err(Error::Rejected(Refusal::LeaseExists(_))) => {}
                Err(error) => return Err(error),
            }
            self.copied.borrow_mut().insert(id, Instant::now() + ttl / 3);
            Ok(())
        })
        .await
    }

    /// Whether the target has this lease.
    pub(crate) fn is_copied(&self, id: LeaseId) -> bool {
        self.copied.borrow().contains_key(&id)
    }

    /// Ends a lease that was not among those of the source, with its keys. A member that lags lists too few,
    /// so it is asked for by name.
    async fn remove(&self, id: LeaseId) -> Result<(), Error> {
        if self.ttl_at_source(id).await?.is_some() {
            return Ok(());
        }
        self.copied.borrow_mut().remove(&id);
        if self.is_partial {
            // If nobody renews it at the target either, it runs out.
            return Ok(());
        }
        none_if_missing(with_retries(async || self.target.store.lease_revoke(id).await).await)
            .map(drop)
    }

    /// What the source granted it for, if it still has it.
    async fn ttl_at_source(&self, id: LeaseId) -> Result<Option<Duration>, Error> {
        let result = with_retries(async || self.source.store.lease_status(id).await).await;
        Ok(none_if_missing(result)?.map(|status| status.ttl))
    }

    /// Renews them in time, for ever.
    pub(crate) async fn renew_loop(&self) -> MigrationError {
        loop {
            tokio::time::sleep(POLL_INTERVAL).await;
            let now = Instant::now();
            let due = |(id, due): (&LeaseId, &Instant)| (*due <= now).then_some(*id);
            let due: BTreeSet<LeaseId> = self.copied.borrow().iter().filter_map(due).collect();
            if let Err(error) = self.renew(&due).await {
                return error;
            }
        }
    }

    /// Gives all of them their full time.
    pub(crate) async fn renew_all(&self) -> Result<(), MigrationError> {
        let all = self.copied.borrow().keys().copied().collect();
        self.renew(&all).await
    }

    async fn renew(&self, ids: &BTreeSet<LeaseId>) -> Result<(), MigrationError> {
        let renewed = for_each_concurrent(ids, async |id| {
            let renewed = with_retries(async || self.target.store.lease_keep_alive(id).await).await;
            // Those that have ended at the source meanwhile are not known any more, and may be gone.
            let mut known = self.copied.borrow_mut();
            let Some(due) = known.get_mut(&id) else { return Ok(()) };
            *due = Instant::now() + renewed?.ttl / 3;
            Ok(())
        });
        renewed.await.inspect_err(|_| self.reset()).map_err(MigrationError::from)
    }
}

/// Does this for many of them at once.
async fn for_each_concurrent(
    ids: &BTreeSet<LeaseId>,
    action: impl AsyncFn(LeaseId) -> Result<(), Error>,
) -> Result<(), Error> {
    stream::iter(ids).map(|id| action(*id)).buffer_unordered(CONCURRENCY).try_collect().await
}

//! Mirrors the source's leases to the target, with the same ids, TTLs and lifetimes.
//!
//! Until the cut-over, clients renew their leases at the source, so the migration renews them at
//! the target. At the cut-over each lease has its full TTL, as after a leader change.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use futures_util::{StreamExt, TryStreamExt, stream};
use synod_keyspace::Error as KeyspaceError;
use synod_store::{Error, LeaseId, Store};

use crate::client::{MigrationClient, MigrationError, none_if_missing, with_retries};
use crate::lock::MigrationLock;

/// The interval of checks for due renewals. The shortest TTL is about two seconds.
const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// Concurrent lease requests. With a round trip of 500 ms, a thousand leases take a few seconds.
const CONCURRENCY: usize = 128;

pub(crate) struct LeaseMirror {
    source: MigrationClient,
    target: MigrationClient,
    /// Whether only a prefix is migrated. Other keys, and the owners of their leases, may already
    /// have moved to the target.
    is_partial: bool,
    /// The copied leases, with the time of their next renewal.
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

    /// Forgets all copied leases after an error, because they may have expired at the target.
    pub(crate) fn reset(&self) {
        self.copied.borrow_mut().clear();
    }

    /// Copies new leases, and removes those that no longer exist at the source.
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

    /// Grants these leases at the target, if they still exist at the source.
    pub(crate) async fn copy(&self, ids: &BTreeSet<LeaseId>) -> Result<(), Error> {
        let new_ids = ids.iter().filter(|id| !self.is_copied(**id)).copied().collect();
        for_each_concurrent(&new_ids, async |id| {
            let Some(ttl) = self.ttl_at_source(id).await? else { return Ok(()) };
            let grant = async || self.target.store.lease_grant(Some(id), ttl).await;
            match with_retries(grant).await {
                // The lease exists if an interrupted migration copied it, or a response was lost.
                Ok(_) | Err(Error::Rejected(KeyspaceError::LeaseExists(_))) => {}
                Err(error) => return Err(error),
            }
            self.copied.borrow_mut().insert(id, Instant::now() + ttl / 3);
            Ok(())
        })
        .await
    }

    pub(crate) fn is_copied(&self, id: LeaseId) -> bool {
        self.copied.borrow().contains_key(&id)
    }

    /// Revokes a lease that the source no longer lists, which deletes its keys. It is first looked
    /// up by id, because a lagging member's list may be incomplete.
    async fn remove(&self, id: LeaseId) -> Result<(), Error> {
        if self.ttl_at_source(id).await?.is_some() {
            return Ok(());
        }
        self.copied.borrow_mut().remove(&id);
        if self.is_partial {
            // Let the lease expire instead of revoking it, because its owner may already use it at
            // the target.
            return Ok(());
        }
        none_if_missing(with_retries(async || self.target.store.lease_revoke(id).await).await)
            .map(drop)
    }

    /// Returns a lease's granted TTL, or `None` if it does not exist at the source.
    async fn ttl_at_source(&self, id: LeaseId) -> Result<Option<Duration>, Error> {
        let result = with_retries(async || self.source.store.lease_status(id).await).await;
        Ok(none_if_missing(result)?.map(|status| status.ttl))
    }

    /// Renews leases when they are due, until a renewal fails.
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

    /// Resets every lease to its full TTL.
    pub(crate) async fn renew_all(&self) -> Result<(), MigrationError> {
        let all = self.copied.borrow().keys().copied().collect();
        self.renew(&all).await
    }

    async fn renew(&self, ids: &BTreeSet<LeaseId>) -> Result<(), MigrationError> {
        let renewed = for_each_concurrent(ids, async |id| {
            let renewed = with_retries(async || self.target.store.lease_keep_alive(id).await).await;
            // Ignore the result for a lease that was removed during the request.
            let mut copied = self.copied.borrow_mut();
            let Some(due) = copied.get_mut(&id) else { return Ok(()) };
            *due = Instant::now() + renewed?.ttl / 3;
            Ok(())
        });
        renewed.await.inspect_err(|_| self.reset()).map_err(MigrationError::from)
    }
}

async fn for_each_concurrent(
    ids: &BTreeSet<LeaseId>,
    action: impl AsyncFn(LeaseId) -> Result<(), Error>,
) -> Result<(), Error> {
    stream::iter(ids).map(|id| action(*id)).buffer_unordered(CONCURRENCY).try_collect().await
}

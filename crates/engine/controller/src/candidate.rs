//! Leader election for loops that run in one process of the cluster at a time.

mod scoped;

use std::future::Future;
use std::sync::Arc;
use std::time::Duration;

use synod_store::{
    Compare, CompareOp, DeleteRange, Error, EventKind, KeyCheck, KeyRange, KeyValue, Op, Put,
    SYNOD, Store, Txn,
};

use crate::{Epoch, RangeWatcher, RoundError, StoreBackoff, renew};

/// The prefix of epoch keys, which end in the loop's name.
const LOOPS_PREFIX: &str = "loops/";

/// A process that competes to run a cluster-wide singleton loop.
#[derive(Clone)]
pub struct LoopCandidate {
    pub store: Arc<dyn Store>,
    pub name: &'static str,
    /// The name of this process, which must be unique among running processes. A process that
    /// restarts under the same name takes over at once, without waiting for its old lease to
    /// expire.
    pub holder: String,
    /// The time after which another candidate replaces an unresponsive holder. At least 1 s.
    pub lease_ttl: Duration,
}

impl LoopCandidate {
    /// Acquires the epoch, calls `run_round` repeatedly until `cancel` completes, and then releases
    /// the epoch. A round reads all state and acts on it until it is interrupted. If the epoch was
    /// lost, a new one is acquired before the next round.
    ///
    /// Cancel safety: if the future is dropped, the epoch stays held until its lease expires.
    ///
    /// # Errors
    /// Fails if the store has stopped.
    pub async fn run<R: Future<Output = RoundError>>(
        self,
        cancel: impl Future<Output = ()>,
        run_round: impl FnMut(Epoch) -> R,
    ) -> Result<(), Error> {
        let mut held_epoch = None;
        // Biased, so that a loop that was cancelled starts nothing new.
        let result = tokio::select! {
            biased;
            () = cancel => Ok(()),
            stopped = self.run_epochs(&mut held_epoch, run_round) => stopped,
        };
        if let Some(Epoch { lease, .. }) = held_epoch {
            // If this fails, the lease expires anyway.
            let _ = self.store.lease_revoke(lease).await;
        }
        result
    }

    /// Acquires one epoch after another. Returns only if the store has stopped.
    async fn run_epochs<R: Future<Output = RoundError>>(
        &self,
        held_epoch: &mut Option<Epoch>,
        mut run_round: impl FnMut(Epoch) -> R,
    ) -> Result<(), Error> {
        let Self { store, name, holder, lease_ttl } = self;
        let mut backoff = StoreBackoff::default();
        loop {
            let epoch = match self.campaign(&format!("{LOOPS_PREFIX}{name}")).await {
                Ok(epoch) => epoch,
                Err(error) => {
                    backoff.wait_unless_stopped(error).await?;
                    continue;
                }
            };
            tracing::info!(name, holder, "epoch taken");
            *held_epoch = Some(epoch.clone());
            // Poll the renewal first, so that a flood of changes cannot starve it and lose the
            // epoch.
            tokio::select! {
                biased;
                () = renew(&**store, epoch.lease, *lease_ttl) => {}
                result = run_rounds(&epoch, &mut run_round, &mut backoff) => result?,
            }
            tracing::warn!(name, holder, "epoch lost");
            *held_epoch = None;
        }
    }

    /// Waits until the epoch is free and acquires it.
    ///
    /// A holder with our own name is an earlier run of this process. Its key is deleted at once,
    /// which fences its writes.
    async fn campaign(&self, key: &str) -> Result<Epoch, Error> {
        let mut watcher = RangeWatcher::new(self.store.clone(), SYNOD, [KeyRange::key(key)]);
        loop {
            match watcher.try_next().await?.changes().last() {
                Some((EventKind::Put, kv)) if *kv.value == *self.holder.as_bytes() => {
                    self.revoke_epoch(kv).await?;
                }
                Some((EventKind::Put, _)) => {
                    tracing::debug!(name = self.name, "another process holds the epoch");
                }
                Some((EventKind::Delete, _)) | None => {
                    if let Some(epoch) = self.try_acquire(key).await? {
                        return Ok(epoch);
                    }
                }
            }
        }
    }

    async fn try_acquire(&self, key: &str) -> Result<Option<Epoch>, Error> {
        let lease = self.store.lease_grant(None, self.lease_ttl).await?.id;
        let put = Put::new(SYNOD, key, &*self.holder).with_lease(lease);
        let is_free =
            Compare { keyspace: SYNOD, range: KeyRange::key(key), check: KeyCheck::Absent };
        let response = self.store.txn(Txn::new(vec![Op::Put(put)]).when(is_free)).await?;
        let changed = response.changed.iter().find(|(keyspace, _)| *keyspace == SYNOD);
        match changed {
            Some((_, created)) if response.succeeded => {
                let (store, created) = (self.store.clone(), *created);
                Ok(Some(Epoch { store, key: key.into(), lease, create_revision: created }))
            }
            _ => {
                self.store.lease_revoke(lease).await?;
                Ok(None)
            }
        }
    }

    /// Deletes the epoch key `kv`, unless a new epoch has replaced it.
    async fn revoke_epoch(&self, kv: &KeyValue) -> Result<(), Error> {
        let range = KeyRange::Key(kv.key.clone());
        let check = KeyCheck::CreateRevision(CompareOp::Equal, kv.create_revision);
        let is_unchanged = Compare { keyspace: SYNOD, range: range.clone(), check };
        let delete = Op::Delete(DeleteRange::new(SYNOD, range));
        self.store.txn(Txn::new(vec![delete]).when(is_unchanged)).await.map(drop)
    }
}

/// Runs rounds until the epoch is lost.
async fn run_rounds<R: Future<Output = RoundError>>(
    epoch: &Epoch,
    run_round: &mut impl FnMut(Epoch) -> R,
    backoff: &mut StoreBackoff,
) -> Result<(), Error> {
    loop {
        match run_round(epoch.clone()).await {
            RoundError::EpochLost => return Ok(()),
            RoundError::Stale => {}
            RoundError::Store(error) => backoff.wait_unless_stopped(error).await?,
        }
    }
}

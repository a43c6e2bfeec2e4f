//! A loop that one process of the cluster runs at a time.

use std::future::Future;
use std::sync::Arc;
use std::time::Duration;

use synod_store::{
    Compare, CompareOp, DeleteRange, Error, EventKind, KeyCheck, KeyRange, KeyValue, Op, Put,
    SYNOD, Store, Txn,
};

use crate::{Epoch, RangeWatcher, RoundError, StoreBackoff, renew};

/// Above the keys of epochs, under the names of the loops.
const LOOPS_PREFIX: &str = "loops/";

/// Who wants to run a loop that runs once in the cluster.
#[derive(Clone)]
pub struct LoopCandidate {
    /// Where the loop's state is.
    pub store: Arc<dyn Store>,
    pub name: &'static str,
    /// Who runs it. No two processes that run at the same time share a name; a process that comes
    /// up again under its name goes on at once, without waiting for its former lease to end.
    pub holder: String,
    /// How long another waits for a holder that fell silent. At least 1 s.
    pub lease_ttl: Duration,
}

impl LoopCandidate {
    /// Waits until nobody else runs the loop, and runs `rounds` until `cancel` completes; then gives
    /// the epoch up for another. A round reads everything and acts on it until something interrupts
    /// it: then the next one begins, in a new epoch if that was lost.
    ///
    /// Cancel safety: when dropped, the epoch stays taken until its lease ends.
    ///
    /// # Errors
    /// When the store stopped.
    pub async fn run<R: Future<Output = RoundError>>(
        self,
        cancel: impl Future<Output = ()>,
        run_round: impl FnMut(Epoch) -> R,
    ) -> Result<(), Error> {
        let mut held = None;
        // Biased, so that a loop that was cancelled starts nothing new.
        let result = tokio::select! {
            biased;
            () = cancel => Ok(()),
            stopped = self.run_epochs(&mut held, run_round) => stopped,
        };
        if let Some(Epoch { lease, .. }) = held {
            // It ends by itself, too.
            let _ = self.store.lease_revoke(lease).await;
        }
        result
    }

    /// Holds epoch after epoch; returns only when the store stopped.
    async fn run_epochs<R: Future<Output = RoundError>>(
        &self,
        held: &mut Option<Epoch>,
        mut run_round: impl FnMut(Epoch) -> R,
    ) -> Result<(), Error> {
        let Self { store, name, holder, lease_ttl } = self;
        let mut backoff = StoreBackoff::default();
        loop {
            let epoch = match self.campaign().await {
                Ok(epoch) => epoch,
                Err(error) => {
                    backoff.wait_unless_stopped(error).await?;
                    continue;
                }
            };
            tracing::info!(name, holder, "epoch taken");
            *held = Some(epoch.clone());
            // Biased: renewing first, or a flood of changes would cost the epoch.
            tokio::select! {
                biased;
                () = renew(&**store, epoch.lease, *lease_ttl) => {}
                result = run_rounds(&epoch, &mut run_round, &mut backoff) => result?,
            }
            tracing::warn!(name, holder, "epoch lost");
            *held = None;
        }
    }

    /// Waits until nobody holds the epoch, and takes it.
    ///
    /// A holder of our own name is an earlier life of this process, which cannot write any more
    /// once its key is gone: its epoch is ended at once.
    async fn campaign(&self) -> Result<Epoch, Error> {
        let key = format!("{LOOPS_PREFIX}{}", self.name);
        let mut watcher = RangeWatcher::new(self.store.clone(), SYNOD, [KeyRange::key(&*key)]);
        loop {
            match watcher.try_next().await?.changes().last() {
                Some((EventKind::Put, kv)) if *kv.value == *self.holder.as_bytes() => {
                    self.revoke_epoch(kv).await?;
                }
                Some((EventKind::Put, _)) => {
                    tracing::debug!(name = self.name, "another holds the epoch");
                }
                Some((EventKind::Delete, _)) | None => {
                    if let Some(epoch) = self.try_acquire(&key).await? {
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
                Ok(Some(Epoch { store, key: key.into(), lease, created }))
            }
            _ => {
                self.store.lease_revoke(lease).await?;
                Ok(None)
            }
        }
    }

    /// Ends an epoch that was read just now, unless it ended meanwhile.
    async fn revoke_epoch(&self, kv: &KeyValue) -> Result<(), Error> {
        let range = KeyRange::Key(kv.key.clone());
        let check = KeyCheck::CreateRevision(CompareOp::Equal, kv.create_revision);
        let is_unchanged = Compare { keyspace: SYNOD, range: range.clone(), check };
        let delete = Op::Delete(DeleteRange::new(SYNOD, range));
        self.store.txn(Txn::new(vec![delete]).when(is_unchanged)).await.map(drop)
    }
}

/// Begins round after round until the epoch is lost.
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

//! Epochs for work that has effects outside the store, and one holder per scope, such as an app.

use synod_store::{Error, EventKind, KeyRange, SYNOD};
use tokio::time::{Instant, sleep, timeout, timeout_at};

use super::{LOOPS_PREFIX, LoopCandidate};
use crate::{Epoch, RangeWatcher, StoreBackoff};

const RENEWALS_PER_TTL: u32 = 5;

impl LoopCandidate {
    /// Waits until this process holds the epoch `loops/<name>/<scope>`.
    pub async fn acquire(&self, scope: &str) -> Epoch {
        let key = format!("{LOOPS_PREFIX}{}/{scope}", self.name);
        let mut backoff = StoreBackoff::default();
        loop {
            match self.campaign(&key).await {
                Ok(epoch) => {
                    tracing::info!(name = self.name, scope, holder = self.holder, "epoch taken");
                    return epoch;
                }
                Err(_) => backoff.wait().await,
            }
        }
    }

    /// Renews `epoch`. Returns when it is lost, or may have expired because the store is
    /// unreachable.
    pub async fn hold(&self, epoch: &Epoch) {
        tokio::select! {
            biased;
            () = self.renew_until_expired(epoch) => {}
            () = wait_until_replaced(epoch) => {}
        }
        tracing::warn!(key = &*epoch.key, holder = self.holder, "epoch lost");
    }

    /// Lets another candidate take over at once.
    pub async fn release(&self, epoch: &Epoch) {
        // If this fails, the lease expires anyway.
        let _ = timeout(self.lease_ttl, self.store.lease_revoke(epoch.lease)).await;
    }

    async fn renew_until_expired(&self, epoch: &Epoch) {
        let mut expires_at = Instant::now() + self.lease_ttl;
        while Instant::now() < expires_at {
            // Frequent renewals leave most of the lease for an election.
            sleep(self.lease_ttl / RENEWALS_PER_TTL).await;
            let sent_at = Instant::now();
            match timeout_at(expires_at, self.store.lease_keep_alive(epoch.lease)).await {
                Ok(Ok(_)) => expires_at = sent_at + self.lease_ttl,
                Ok(Err(Error::Rejected(_))) | Err(_) => return,
                Ok(Err(_)) => {}
            }
        }
    }
}

async fn wait_until_replaced(epoch: &Epoch) {
    let mut watcher = RangeWatcher::new(epoch.store.clone(), SYNOD, [KeyRange::key(&*epoch.key)]);
    loop {
        let update = watcher.next().await;
        let is_held = update.changes().last().map_or(!update.is_snapshot(), |(kind, kv)| {
            kind == EventKind::Put && kv.create_revision == epoch.create_revision
        });
        if !is_held {
            return;
        }
    }
}

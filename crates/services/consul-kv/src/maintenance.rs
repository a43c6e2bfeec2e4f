//! The background work of every server. Each step is idempotent, so there is no leader.

use std::time::Duration;

use synod_catalog::{Catalog, CatalogQuery};
use synod_controller::StoreBackoff;
use synod_store::{BoxFuture, Consistency, Error, KeyRange, KeyspaceId, Op, Put, Txn};
use tokio::time::{Instant, sleep};

use crate::keys::{self, FORMAT, join};
use crate::kv_store::KvStore;
use crate::view::KvView;

/// The number of tombstones at which they are replaced by the floor.
const TOMBSTONES_MAX: usize = if cfg!(test) { 6 } else { 4096 };
/// The number of lock delays or ended sessions that one transaction removes.
const BATCH: usize = if cfg!(test) { 3 } else { 128 };
/// The minimum time between rounds, each of which looks at every session.
const PAUSE: Duration = Duration::from_millis(10);
/// The time between rounds while the catalog is unchanged.
const INTERVAL: Duration = Duration::from_secs(1);

impl KvStore {
    /// Ends the sessions whose node, checks or agent failed, and removes old records. Never returns.
    #[must_use]
    pub fn run_maintenance(&self, catalog: &Catalog) -> BoxFuture<'static, ()> {
        let (kv, catalog) = (self.clone(), catalog.clone());
        Box::pin(async move {
            let mut changes = catalog.watch(CatalogQuery::All);
            let mut backoff = StoreBackoff::default();
            loop {
                let ended = kv.end_unhealthy_sessions(&catalog).await;
                if let Err(error) = ended.and(kv.clean_up().await) {
                    tracing::debug!(%error, "failed to maintain Consul sessions and keys");
                    backoff.wait().await;
                }
                sleep(PAUSE).await;
                _ = tokio::time::timeout(INTERVAL, changes.changed()).await;
            }
        })
    }

    pub(crate) async fn clean_up(&self) -> Result<(), Error> {
        loop {
            let Some(txn) = next_cleanup(&self.view(), self.keyspace, Instant::now()) else {
                return Ok(());
            };
            self.commit(txn).await?;
            self.sync(Consistency::Linearizable).await?;
        }
    }
}

fn next_cleanup(view: &KvView, keyspace: KeyspaceId, now: Instant) -> Option<Txn> {
    let raise_floor = |floor: &str, revision, mut deletions: Vec<Op>| {
        deletions.push(Op::Put(Put::new(keyspace, floor, &[FORMAT])));
        Some(Txn::new(deletions).when(keys::written_at(keyspace, floor.into(), revision)))
    };
    if view.key_tombstones.len() + view.tree_tombstones.len() >= TOMBSTONES_MAX {
        let all = keys::delete(keyspace, KeyRange::prefix(keys::TOMBSTONES));
        return raise_floor(keys::FLOOR, view.floor, vec![all]);
    }
    if view.ended_sessions.len() >= BATCH {
        let ids = view.ended_sessions.keys().take(BATCH);
        let deletions = ids.map(|id| keys::delete(keyspace, KeyRange::Key(id.key())));
        return raise_floor(keys::SESSION_FLOOR, view.session_floor, deletions.collect());
    }
    // Each of these holds its key four times, so a full batch could exceed the size of a request.
    let elapsed = view.lock_delays.iter().filter(|(_, delay)| delay.until <= now).take(BATCH / 2);
    let ops: Vec<_> =
        elapsed.map(|(key, delay)| end_lock_delay(keyspace, key, delay.revision)).collect();
    (!ops.is_empty()).then(|| Txn::new(ops))
}

/// Replaces a lock record by a tombstone that holds its revision, so that no index moves.
fn end_lock_delay(keyspace: KeyspaceId, key: &str, revision: u64) -> Op {
    let (lock, tombstone) = (join(keys::LOCKS, key), join(keys::KEY_TOMBSTONES, key));
    let put = Op::Put(Put::new(keyspace, tombstone.clone(), keys::encode_number(revision)));
    let put = Txn::new(vec![put]).when(keys::not_written_after(
        keyspace,
        KeyRange::Key(tombstone),
        revision,
    ));
    let ops = vec![keys::delete(keyspace, KeyRange::Key(lock.clone())), Op::Txn(put)];
    Op::Txn(Txn::new(ops).when(keys::written_at(keyspace, lock, revision)))
}

//! The start positions of new subscriptions.
//!
//! A subscription with `from = "now"` starts after the app's last event at the time of its first
//! `up`, so its checkpoint is written before `up` returns. The dispatcher also writes it, in case
//! the daemon crashed in between. The first write wins.

use std::collections::BTreeSet;
use std::time::Duration;

use futures_util::future::try_join_all;
use synod_controller::list;
use synod_delivery::Checkpoint;
use synod_keyspace::Error as KeyspaceError;
use synod_spec::{App, StartAt};
use synod_store::{
    Compare, Consistency, Error, KeyCheck, KeyRange, KeyspaceId, Op, Position, Put, RecordSelector,
    RecordsRequest, Store, Txn,
};

use crate::storage::{CHECKPOINTS_PREFIX, checkpoint_key, encode_checkpoint};

pub(crate) const FIRST_POSITION: Position = Position::new(1);

/// Writes the first checkpoint of each subscription that has none.
pub(crate) async fn init_checkpoints(
    store: &dyn Store,
    keyspace: KeyspaceId,
    app: &App,
) -> Result<(), Error> {
    let existing = list(store, keyspace, &[KeyRange::prefix(CHECKPOINTS_PREFIX)]).await?;
    let existing: BTreeSet<_> = existing.kvs.iter().map(|kv| kv.key.to_text_lossy()).collect();
    let specs = app.subscriptions.values().map(|spec| (checkpoint_key(&spec.name), spec.from));
    let new: Vec<_> = specs.filter(|(key, _)| !existing.contains(key)).collect();
    if new.is_empty() {
        return Ok(());
    }
    let last = last_position(store, keyspace).await?;
    let start = earliest_position(store, keyspace).await?;
    let writes = new.into_iter().map(|(key, from)| {
        let done = if from == StartAt::Now { last } else { start };
        let first = encode_checkpoint(&Checkpoint { done, ..Checkpoint::default() });
        let is_new = Compare { keyspace, range: KeyRange::key(&*key), check: KeyCheck::Absent };
        store.txn(Txn::new(vec![Op::Put(Put::new(keyspace, key, first))]).when(is_new))
    });
    try_join_all(writes).await.map(drop)
}

/// Returns the position just before the oldest retained record.
pub(crate) async fn earliest_position(
    store: &dyn Store,
    keyspace: KeyspaceId,
) -> Result<Position, Error> {
    let oldest = oldest_retained(store, keyspace).await?;
    Ok(oldest.map_or(Position::ZERO, |oldest| Position::new(oldest.get() - 1)))
}

/// Returns the position of the oldest record, or `None` if retention has removed nothing.
pub(crate) async fn oldest_retained(
    store: &dyn Store,
    keyspace: KeyspaceId,
) -> Result<Option<Position>, Error> {
    let selector = RecordSelector::BackwardFrom(FIRST_POSITION);
    let request = RecordsRequest { keyspace, selector, bytes_max: 1, wait: Duration::ZERO };
    match store.records(request, Consistency::Linearizable).await {
        Err(Error::Rejected(KeyspaceError::RecordsDropped { oldest })) => Ok(Some(oldest)),
        Err(Error::Rejected(KeyspaceError::FuturePosition { .. })) | Ok(_) => Ok(None),
        Err(error) => Err(error),
    }
}

/// Returns the position of the newest record, or zero if there is none.
///
/// # Errors
/// Fails if the store fails.
pub async fn last_position(store: &dyn Store, keyspace: KeyspaceId) -> Result<Position, Error> {
    // The error for a future position contains the newest one.
    let selector = RecordSelector::BackwardFrom(Position::new(u64::MAX));
    let request = RecordsRequest { keyspace, selector, bytes_max: 1, wait: Duration::ZERO };
    match store.records(request, Consistency::Linearizable).await {
        Err(Error::Rejected(KeyspaceError::FuturePosition { newest, .. })) => Ok(newest),
        Err(error) => Err(error),
        Ok(page) => Ok(page.records.first().map_or(Position::ZERO, |record| record.position)),
    }
}

//! Counts and searches event positions across gaps. A restore from a backup skips many positions,
//! so that none assigned after the backup is reused.

use std::time::Duration;

use synod_keyspace::Error as KeyspaceError;
use synod_store::{
    Consistency, Error, KeyspaceId, Position, RecordSelector, RecordsRequest, Store,
};

/// A restore skips at least this many positions by default. No keyspace retains as many records.
const GAP_MIN: u64 = 1 << 40;

/// Counts the positions in `(after, end]`, excluding gaps. A gap shorter than [`GAP_MIN`] is not
/// detected, so its positions are counted.
///
/// # Errors
/// Fails if the store fails.
pub(crate) async fn count_positions(
    store: &dyn Store,
    keyspace: KeyspaceId,
    after: u64,
    mut end: u64,
) -> Result<u64, Error> {
    let mut count = 0;
    while end.saturating_sub(after) >= GAP_MIN {
        let in_gap = end - GAP_MIN;
        if let Some(first) = first_after(store, keyspace, in_gap).await? {
            let last = position_at_or_before(store, keyspace, end).await?;
            count += (last + 1).saturating_sub(first);
        }
        end = position_at_or_before(store, keyspace, in_gap).await?;
    }
    Ok(count + end.saturating_sub(after))
}

/// Returns the position of the newest retained record at or before `end`, or zero if there is none.
///
/// # Errors
/// Fails if the store fails.
pub async fn position_at_or_before(
    store: &dyn Store,
    keyspace: KeyspaceId,
    mut end: u64,
) -> Result<u64, Error> {
    // The store skips gaps only forwards, so this is a binary search. Outside a gap the first probe ends it.
    let (mut found, mut probe) = (0, end.saturating_sub(1));
    while found < end {
        match first_after(store, keyspace, probe).await? {
            Some(position) if position <= end => found = position,
            _ => end = probe,
        }
        probe = found.midpoint(end);
    }
    Ok(found)
}

async fn first_after(
    store: &dyn Store,
    keyspace: KeyspaceId,
    mut after: u64,
) -> Result<Option<u64>, Error> {
    loop {
        let selector = RecordSelector::After(Position::new(after));
        let request = RecordsRequest { keyspace, selector, bytes_max: 1, wait: Duration::ZERO };
        match store.records(request, Consistency::Linearizable).await {
            Err(Error::Rejected(KeyspaceError::RecordsDropped { oldest })) => {
                after = oldest.get() - 1;
            }
            page => return Ok(page?.records.first().map(|record| record.position.get())),
        }
    }
}

//! Finds the positions of records by their deduplication keys.
//!
//! The store has no read for this, but an append with an impossible condition changes nothing, and
//! its result reveals whether all, none or some of its keys are stored. Only a mixed range is split
//! and probed again, so a batch that is mostly stored or mostly new takes few transactions.

use std::ops::Range;

use futures_util::future::try_join_all;
use synod_keyspace::Error as KeyspaceError;
use synod_store::{
    Append, AppendCondition, BoxFuture, Bytes, Error, KeyspaceId, Op, OpResponse, Position,
    Revision, StreamRecord, Txn, TxnResponse,
};

use super::commit::MARKER_STREAM;

/// The number of parts into which a range is split. The largest batch is split three times.
const FANOUT: usize = 16;
/// The number of probes in flight. Concurrent transactions share disk syncs.
const CONCURRENCY: usize = 256;
/// No stream has this revision. The store skips the check only for an append whose records are all stored.
const IMPOSSIBLE_CONDITION: AppendCondition = AppendCondition::Revision(Revision::new(u64::MAX));

/// Runs a transaction in the store.
type TxnRunner<'a> = dyn Fn(Txn) -> BoxFuture<'a, Result<TxnResponse, Error>> + Sync + 'a;

/// Whether all, none or some keys of a range are stored.
enum LookupResult {
    AllStored(Vec<Position>),
    NoneStored,
    Mixed,
}

/// Returns the position of the record with each key, if it is stored.
pub(super) async fn positions(
    run: &TxnRunner<'_>,
    keyspace: KeyspaceId,
    dedup_keys: &[Option<Bytes>],
) -> Result<Vec<Option<Position>>, Error> {
    let mut positions = vec![None; dedup_keys.len()];
    let mut pending = Vec::from_iter((!dedup_keys.is_empty()).then_some(0..dedup_keys.len()));
    while !pending.is_empty() {
        let ranges = pending.split_off(pending.len().saturating_sub(CONCURRENCY));
        let probes = ranges.iter().map(|range| probe(run, keyspace, &dedup_keys[range.clone()]));
        let results = try_join_all(probes).await?;
        for (range, stored) in ranges.into_iter().zip(results) {
            match stored {
                LookupResult::AllStored(found) => {
                    for (index, position) in range.zip(found) {
                        positions[index] = Some(position);
                    }
                }
                LookupResult::NoneStored => {}
                LookupResult::Mixed => pending.extend(split(range)),
            }
        }
    }
    Ok(positions)
}

fn split(range: Range<usize>) -> impl Iterator<Item = Range<usize>> {
    let (len, end) = (range.len().div_ceil(FANOUT), range.end);
    range.step_by(len).map(move |start| start..end.min(start + len))
}

async fn probe(
    run: &TxnRunner<'_>,
    keyspace: KeyspaceId,
    dedup_keys: &[Option<Bytes>],
) -> Result<LookupResult, Error> {
    let append = |expect, dedup_keys: &[Option<Bytes>]| {
        let records = dedup_keys.iter().map(|dedup_key| StreamRecord {
            dedup_key: dedup_key.clone(),
            ..StreamRecord::default()
        });
        Op::Append(Append { expect, ..Append::new(keyspace, MARKER_STREAM, records.collect()) })
    };
    match run(Txn::new(vec![append(IMPOSSIBLE_CONDITION, dedup_keys)])).await {
        Ok(mut response) => {
            return match response.responses.pop() {
                Some(OpResponse::Append { positions, .. }) => {
                    Ok(LookupResult::AllStored(positions))
                }
                _ => Err(unexpected_response()),
            };
        }
        Err(Error::Rejected(KeyspaceError::StreamRevisionMismatch { .. }))
            if dedup_keys.len() == 1 =>
        {
            return Ok(LookupResult::NoneStored);
        }
        Err(Error::Rejected(KeyspaceError::StreamRevisionMismatch { .. })) => {}
        Err(error) => return Err(error),
    }
    // The store reports the first check that fails, and the second append always fails.
    match run(Txn::new(vec![
        append(AppendCondition::New, dedup_keys),
        append(IMPOSSIBLE_CONDITION, &[]),
    ]))
    .await
    {
        Err(Error::Rejected(KeyspaceError::RecordExists { .. })) => Ok(LookupResult::Mixed),
        Err(Error::Rejected(
            KeyspaceError::RecordQuotaExceeded { .. }
            | KeyspaceError::StreamRevisionMismatch { .. },
        )) => Ok(LookupResult::NoneStored),
        Err(error) => Err(error),
        Ok(_) => Err(unexpected_response()),
    }
}

fn unexpected_response() -> Error {
    Error::Unknown {
        reason: "the store returned an unexpected response to a lookup of event ids".into(),
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicUsize, Ordering};

    use synod_events::last_position;
    use synod_store::{SYNOD, Store};
    use synod_testkit::MemoryStore;

    use super::*;

    /// Looks up 140 keys, checks the result, and returns the number of transactions.
    async fn count_lookup_txns(is_stored: fn(usize) -> bool) -> usize {
        let store = MemoryStore::new();
        let dedup_keys: Vec<_> = (0..140).map(|n| Some(Bytes::from(n.to_string()))).collect();
        let (mut expected, mut last) = (vec![None; dedup_keys.len()], Position::ZERO);
        for index in (0..dedup_keys.len()).rev().filter(|index| is_stored(*index)) {
            let record =
                StreamRecord { dedup_key: dedup_keys[index].clone(), ..StreamRecord::default() };
            store
                .txn(Txn::new(vec![Op::Append(Append::new(SYNOD, "s", vec![record]))]))
                .await
                .unwrap();
            last = last.next();
            expected[index] = Some(last);
        }
        let count = AtomicUsize::new(0);
        let run = |txn| {
            count.fetch_add(1, Ordering::Relaxed);
            store.txn(txn)
        };
        assert_eq!(positions(&run, SYNOD, &dedup_keys).await.unwrap(), expected);
        assert_eq!(last_position(&store, SYNOD).await.unwrap(), last, "a lookup appends nothing");
        count.into_inner()
    }

    #[tokio::test]
    async fn splits_only_mixed_ranges() {
        assert_eq!(count_lookup_txns(|_| true).await, 1);
        assert_eq!(count_lookup_txns(|_| false).await, 2);
        assert!(count_lookup_txns(|index| index == 0).await <= 3 * FANOUT);
        assert!(count_lookup_txns(|index| index != 139).await <= 3 * FANOUT);
        assert!(count_lookup_txns(|index| index < 70).await <= 3 * FANOUT);
        assert!(count_lookup_txns(|index| index % 2 == 0).await <= 140 + 3 * FANOUT);
    }
}

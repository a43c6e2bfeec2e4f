//! Lists, finds and cancels delayed events.

use std::sync::Arc;

use synod_store::{
    Bytes, Compare, Consistency, DeleteRange, Error, KeyCheck, KeyRange, KeyValue, KeyspaceId, Op,
    OpResponse, Put, RangeRequest, Store, Txn,
};

use crate::timers::{TIMER_INDEX_PREFIX, TIMERS_PREFIX, event_json, timer_index_key};

/// An event can be 4 MiB, so only a few are read at once.
const READ_BATCH_LEN: usize = 16;
/// A page ends once it reaches this size.
const PAGE_BYTES: usize = 4 << 20;

/// A page of delayed events.
#[derive(Debug, Default)]
pub struct DelayedPage {
    /// The events as JSON, earliest first.
    pub events: Vec<Bytes>,
    /// The cursor of the next page, if there may be one.
    pub next: Option<Bytes>,
}

/// Lists up to `limit` delayed events, starting after the cursor `after`.
///
/// # Errors
/// Fails if the store fails.
pub async fn list_delayed(
    store: &dyn Store,
    keyspace: KeyspaceId,
    after: Option<&[u8]>,
    limit: usize,
) -> Result<DelayedPage, Error> {
    let (mut result, mut bytes) = (DelayedPage::default(), 0);
    let mut range = range_after(after.unwrap_or_default());
    while result.events.len() < limit && bytes < PAGE_BYTES {
        let mut request = RangeRequest::new(keyspace, range);
        request.limit = Some(READ_BATCH_LEN.min(limit - result.events.len()));
        let page = store.range(request, Consistency::Linearizable).await?.kvs;
        let Some(last) = page.last() else {
            result.next = None;
            break;
        };
        let cursor = &last.key[TIMERS_PREFIX.len()..];
        (range, result.next) = (range_after(cursor), Some(cursor.into()));
        bytes += page.iter().map(|kv| kv.value.len()).sum::<usize>();
        result.events.extend(page.iter().map(|kv| event_json(&kv.value)));
    }
    Ok(result)
}

/// Returns the write that indexes a timer by source and id. Each such pair has at most one timer.
#[must_use]
pub fn timer_index_put(timer: &Put) -> Put {
    Put::new(timer.keyspace, timer_index_key(&timer.key), timer.key.to_vec())
}

/// Returns the condition that no timer has this name, which is the source, a zero byte and the id.
#[must_use]
pub fn timer_is_absent(keyspace: KeyspaceId, name: &[u8]) -> Compare {
    let range = KeyRange::Key([TIMER_INDEX_PREFIX.as_bytes(), name].concat().into());
    Compare { keyspace, range, check: KeyCheck::Absent }
}

/// Returns the timer of the delayed event with this source and id.
///
/// # Errors
/// Fails if the store fails.
pub async fn find_delayed(
    store: &dyn Store,
    keyspace: KeyspaceId,
    source: &str,
    id: &str,
) -> Result<Option<Arc<KeyValue>>, Error> {
    let read = async |key: Bytes| -> Result<Option<Arc<KeyValue>>, Error> {
        let request = RangeRequest::new(keyspace, KeyRange::Key(key));
        let result = store.range(request, Consistency::Linearizable).await?;
        Ok(result.kvs.into_iter().next())
    };
    match read(format!("{TIMER_INDEX_PREFIX}{source}\0{id}").into()).await? {
        Some(entry) => read(entry.value.clone()).await,
        None => Ok(None),
    }
}

/// Cancels the delayed event with this source and id. Returns whether it was still pending.
///
/// # Errors
/// Fails if the store fails.
pub async fn cancel_delayed(
    store: &dyn Store,
    keyspace: KeyspaceId,
    source: &str,
    id: &str,
) -> Result<bool, Error> {
    let Some(timer) = find_delayed(store, keyspace, source, id).await? else { return Ok(false) };
    // The timer may fire concurrently, in which case nothing is deleted.
    let keys = [timer.key.clone(), timer_index_key(&timer.key).into()];
    let deletes = keys.map(|key| Op::Delete(DeleteRange::new(keyspace, KeyRange::Key(key))));
    let response = store.txn(Txn::new(deletes.into())).await?;
    Ok(matches!(response.responses[..], [OpResponse::Delete { deleted: 1, .. }, _]))
}

/// Returns the range of timer keys after `cursor`.
fn range_after(cursor: &[u8]) -> KeyRange {
    let KeyRange::Span(first, end) = KeyRange::prefix(TIMERS_PREFIX) else {
        unreachable!("the timer prefix has an upper bound")
    };
    let after = || [TIMERS_PREFIX.as_bytes(), cursor, &[0]].concat().into();
    KeyRange::Span(if cursor.is_empty() { first } else { after() }, end)
}

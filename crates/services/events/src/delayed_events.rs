//! Events that wait for their time, for those who want to see or cancel them.

use std::sync::Arc;

use synod_store::{
    Bytes, Compare, Consistency, DeleteRange, Error, KeyCheck, KeyRange, KeyValue, KeyspaceId, Op,
    OpResponse, Put, RangeRequest, Store, Txn,
};

use crate::timers::{TIMER_INDEX_PREFIX, TIMERS_PREFIX, event_json, timer_index_key};

/// Events may have 4 MiB, so only a few are read at once.
const READ_BATCH_LEN: usize = 16;
/// An answer ends when it has so many bytes.
const PAGE_BYTES: usize = 4 << 20;

/// Some of the events that wait.
#[derive(Debug, Default)]
pub struct DelayedPage {
    /// Each as JSON, the next one first.
    pub events: Vec<Bytes>,
    /// Where to go on, when there may be more.
    pub next: Option<Bytes>,
}

/// The events that wait, at most `limit`, from the beginning or from where an earlier answer ended.
///
/// # Errors
/// When the store fails.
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

/// The write that notes for when an event is kept: each name has one that is to come.
#[must_use]
pub fn timer_index_put(timer: &Put) -> Put {
    Put::new(timer.keyspace, timer_index_key(&timer.key), timer.key.to_vec())
}

/// Needs that no event is to come with this source, a zero byte and this id.
#[must_use]
pub fn timer_is_absent(keyspace: KeyspaceId, name: &[u8]) -> Compare {
    let range = KeyRange::Key([TIMER_INDEX_PREFIX.as_bytes(), name].concat().into());
    Compare { keyspace, range, check: KeyCheck::Absent }
}

/// The event with this source and id that is to come, with its key.
///
/// # Errors
/// When the store fails.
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

/// Sees to it that the event with this source and id does not come. Answers whether it was still to come.
///
/// # Errors
/// When the store fails.
pub async fn cancel_delayed(
    store: &dyn Store,
    keyspace: KeyspaceId,
    source: &str,
    id: &str,
) -> Result<bool, Error> {
    let Some(timer) = find_delayed(store, keyspace, source, id).await? else { return Ok(false) };
    // It may be published just now, and then it is not there.
    let keys = [timer.key.clone(), timer_index_key(&timer.key).into()];
    let deletes = keys.map(|key| Op::Delete(DeleteRange::new(keyspace, KeyRange::Key(key))));
    let response = store.txn(Txn::new(deletes.into())).await?;
    Ok(matches!(response.responses[..], [OpResponse::Delete { deleted: 1, .. }, _]))
}

/// The keys behind a place.
fn range_after(cursor: &[u8]) -> KeyRange {
    let KeyRange::Span(first, end) = KeyRange::prefix(TIMERS_PREFIX) else {
        unreachable!("there are keys behind those of timers")
    };
    let after = || [TIMERS_PREFIX.as_bytes(), cursor, &[0]].concat().into();
    KeyRange::Span(if cursor.is_empty() { first } else { after() }, end)
}

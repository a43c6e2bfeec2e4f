//! Events that wait for their time, for those who want to see or cancel them.

use std::sync::Arc;

use synod_store::{
    Bytes, Compare, Consistency, DeleteRange, Error, KeyCheck, KeyRange, KeyValue, KeyspaceId, Op,
    OpResponse, Put, RangeRequest, Store, Txn,
};

use crate::timers::{NAMES, TIMERS, event_json, noted};

/// Events may have 4 MiB, so only a few are read at once.
const PAGE: usize = 16;
/// An answer ends when it has so many bytes.
const BYTES: usize = 4 << 20;

/// Some of the events that wait.
#[derive(Debug, Default)]
pub struct Later {
    /// Each as JSON, the next one first.
    pub events: Vec<Bytes>,
    /// Where to go on, when there may be more.
    pub next: Option<Bytes>,
}

/// The events that wait, at most `limit`, from the beginning or from where an earlier answer ended.
///
/// # Errors
/// When the store fails.
pub async fn later(
    store: &dyn Store,
    keyspace: KeyspaceId,
    after: Option<&[u8]>,
    limit: usize,
) -> Result<Later, Error> {
    let (mut found, mut bytes) = (Later::default(), 0);
    let mut range = rest(after.unwrap_or_default());
    while found.events.len() < limit && bytes < BYTES {
        let mut request = RangeRequest::new(keyspace, range);
        request.limit = Some(PAGE.min(limit - found.events.len()));
        let page = store.range(request, Consistency::Linearizable).await?.kvs;
        let Some(last) = page.last() else {
            found.next = None;
            break;
        };
        let place = &last.key[TIMERS.len()..];
        (range, found.next) = (rest(place), Some(place.into()));
        bytes += page.iter().map(|kv| kv.value.len()).sum::<usize>();
        found.events.extend(page.iter().map(|kv| event_json(&kv.value)));
    }
    Ok(found)
}

/// The write that notes for when an event is kept: each name has one that is to come.
#[must_use]
pub fn note(timer: &Put) -> Put {
    Put::new(timer.keyspace, noted(&timer.key), timer.key.to_vec())
}

/// Needs that no event is to come with this source, a zero byte and this id.
#[must_use]
pub fn none_waits(keyspace: KeyspaceId, name: &[u8]) -> Compare {
    let range = KeyRange::Key([NAMES.as_bytes(), name].concat().into());
    Compare { keyspace, range, check: KeyCheck::Absent }
}

/// The event with this source and id that is to come, with its key.
///
/// # Errors
/// When the store fails.
pub async fn waiting(
    store: &dyn Store,
    keyspace: KeyspaceId,
    source: &str,
    id: &str,
) -> Result<Option<Arc<KeyValue>>, Error> {
    let read = async |key: Bytes| -> Result<Option<Arc<KeyValue>>, Error> {
        let request = RangeRequest::new(keyspace, KeyRange::Key(key));
        let found = store.range(request, Consistency::Linearizable).await?;
        Ok(found.kvs.into_iter().next())
    };
    match read(format!("{NAMES}{source}\0{id}").into()).await? {
        Some(note) => read(note.value.clone()).await,
        None => Ok(None),
    }
}

/// Sees to it that the event with this source and id does not come. Answers whether it was still to come.
///
/// # Errors
/// When the store fails.
pub async fn cancel(
    store: &dyn Store,
    keyspace: KeyspaceId,
    source: &str,
    id: &str,
) -> Result<bool, Error> {
    let Some(timer) = waiting(store, keyspace, source, id).await? else { return Ok(false) };
    // It may be published just now, and then it is not there.
    let keys = [timer.key.clone(), noted(&timer.key).into()];
    let deletes = keys.map(|key| Op::Delete(DeleteRange::new(keyspace, KeyRange::Key(key))));
    let done = store.txn(Txn::new(deletes.into())).await?;
    Ok(matches!(done.responses[..], [OpResponse::Delete { deleted: 1, .. }, _]))
}

/// The keys behind a place.
fn rest(place: &[u8]) -> KeyRange {
    let KeyRange::Span(first, end) = KeyRange::prefix(TIMERS) else {
        unreachable!("there are keys behind those of timers")
    };
    let after = || [TIMERS.as_bytes(), place, &[0]].concat().into();
    KeyRange::Span(if place.is_empty() { first } else { after() }, end)
}

//! Loads and caches the events that are being delivered.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use synod_keyspace::Error as KeyspaceError;
use synod_store::{
    Consistency, Error, KeyRange, KeyspaceId, Position, RangeRequest, RecordSelector,
    RecordsRequest, RecordsResponse, Revision, Store, StoredRecord,
};

use crate::event::CloudEvent;
use crate::storage::copies_prefix;

/// The capacity of the cache. Evicted events are reread when needed.
const BYTES_MAX: usize = 16 << 20;

/// The maximum number of copies per read.
const COPIES_MAX: usize = 16;

/// An event and its record.
#[derive(Debug)]
pub(crate) struct CachedEvent {
    pub(crate) record: Arc<StoredRecord>,
    pub(crate) event: Arc<CloudEvent>,
}

impl CachedEvent {
    fn new(record: &Arc<StoredRecord>) -> Option<Arc<Self>> {
        match CloudEvent::from_record(record) {
            Ok(event) => {
                Some(Arc::new(Self { record: Arc::clone(record), event: Arc::new(event) }))
            }
            Err(error) => {
                tracing::warn!(position = %record.position, %error, "skipping a record that is not a valid event");
                None
            }
        }
    }

    pub(crate) fn len(&self) -> usize {
        // The event is held both as text and parsed.
        2 * self.record.record.body.len() + 256
    }
}

/// Recently read events.
#[derive(Debug, Default)]
pub(crate) struct EventCache {
    by_position: BTreeMap<Position, Arc<CachedEvent>>,
    bytes: usize,
    /// The size that remained after the last sweep by `evict_unneeded`.
    needed_bytes: usize,
}

impl EventCache {
    /// Returns the record's event, or `None` if the record is not a valid event.
    pub(crate) fn get_or_parse(&mut self, record: &Arc<StoredRecord>) -> Option<Arc<CachedEvent>> {
        if let Some(cached) = self.by_position.get(&record.position) {
            return Some(Arc::clone(cached));
        }
        let cached = CachedEvent::new(record)?;
        self.bytes += cached.len();
        self.by_position.insert(record.position, Arc::clone(&cached));
        // Evict the newest events, because the oldest are delivered first.
        while self.bytes > BYTES_MAX
            && let Some((_, last)) = self.by_position.pop_last()
        {
            self.bytes -= last.len();
        }
        Some(cached)
    }

    /// Evicts unneeded events once the cache has grown enough, so that one blocked event does not
    /// keep newer ones out of the cache.
    pub(crate) fn evict_unneeded(&mut self, is_needed: impl Fn(Position) -> bool) {
        self.needed_bytes = self.needed_bytes.min(self.bytes);
        if self.bytes < (2 * self.needed_bytes).max(BYTES_MAX / 2) {
            return;
        }
        self.by_position.retain(|position, _| is_needed(*position));
        self.bytes = self.by_position.values().map(|cached| cached.len()).sum();
        self.needed_bytes = self.bytes;
    }

    pub(crate) fn get(&self, position: Position) -> Option<Arc<CachedEvent>> {
        self.by_position.get(&position).cloned()
    }

    /// Evicts the events before `position`, or all events for `None`.
    pub(crate) fn evict_before(&mut self, position: Option<Position>) {
        while let Some(first) = self.by_position.first_entry()
            && position.is_none_or(|position| *first.key() < position)
        {
            self.bytes -= first.remove().len();
        }
    }
}

/// Reads the event at `position`, or its copy. Returns `None` if neither exists.
pub(crate) async fn fetch_event(
    store: &dyn Store,
    keyspace: KeyspaceId,
    position: Position,
) -> Result<Option<Arc<CachedEvent>>, Error> {
    let selector = RecordSelector::After(Position::new(position.get().saturating_sub(1)));
    let request = RecordsRequest { keyspace, selector, bytes_max: 1, wait: Duration::ZERO };
    let result = match store.records(request, Consistency::Linearizable).await {
        Err(Error::Rejected(KeyspaceError::RecordsDropped { .. })) => None,
        result => result?.records.into_iter().next(),
    };
    let record = result.filter(|record| record.position == position);
    let record = match record {
        None => fetch_copies(store, keyspace, position, position.next()).await?.records.pop(),
        record => record,
    };
    Ok(record.as_ref().and_then(CachedEvent::new))
}

/// Reads the first page of event copies in `from..below`. Copies let subscriptions retry events
/// that retention has removed.
pub(crate) async fn fetch_copies(
    store: &dyn Store,
    keyspace: KeyspaceId,
    from: Position,
    below: Position,
) -> Result<RecordsResponse, Error> {
    let range = KeyRange::Span(copies_prefix(from).into(), copies_prefix(below).into());
    let mut request = RangeRequest::new(keyspace, range);
    request.limit = Some(COPIES_MAX);
    let result = store.range(request, Consistency::Linearizable).await?;
    let mut records: Vec<_> =
        result.kvs.iter().filter_map(|kv| record_from_copy(keyspace, &kv.value)).collect();
    // Several subscriptions may have a copy of the same event.
    records.dedup_by_key(|record| record.position);
    let is_last_page = result.kvs.len() < COPIES_MAX;
    let last = records.last().filter(|_| !is_last_page).map(|last| last.position);
    let next = last.unwrap_or_else(|| Position::new(below.get() - 1));
    Ok(RecordsResponse { records, next, revision: Revision::ZERO })
}

/// Reconstructs a record from an event's JSON, which includes its position and revision.
fn record_from_copy(keyspace: KeyspaceId, json: &[u8]) -> Option<Arc<StoredRecord>> {
    let event = CloudEvent::from_json(json).ok()?;
    let number = |name| event.attribute(name)?.parse().ok();
    Some(Arc::new(StoredRecord {
        keyspace,
        stream: event.stream().into(),
        revision: Revision::new(number("revision")?),
        position: Position::new(number("position")?),
        prev_position: Position::ZERO,
        time: Default::default(),
        record: event.to_record(),
    }))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn blocked_event_does_not_displace_newer_ones() {
        let event =
            CloudEvent::new("1", "/test", "x").unwrap().with("note", "7".repeat(9000)).unwrap();
        let mut cache = EventCache::default();
        for index in 1..3000 {
            let (position, prev_position) = (Position::new(index), Position::ZERO);
            let (keyspace, stream, revision) =
                (KeyspaceId::new(9), "7".into(), Revision::new(index));
            let (record, time) = (event.to_record(), Default::default());
            cache.get_or_parse(&Arc::new(StoredRecord {
                keyspace,
                stream,
                revision,
                position,
                prev_position,
                time,
                record,
            }));
            cache.evict_before(Some(Position::new(1)));
            assert!(
                [1, index].iter().all(|existing| cache.get(Position::new(*existing)).is_some())
            );
            cache.evict_unneeded(|position| position.get() == 1);
        }
    }
}

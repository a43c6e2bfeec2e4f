//! Events of an app as they are needed for delivering them: the newest from memory.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use synod_keyspace::Error as Refused;
use synod_store::{
    Consistency, Error, KeyRange, KeyspaceId, Position, RangeRequest, RecordSelector,
    RecordsRequest, RecordsResponse, Revision, Store, StoredRecord,
};

use crate::event::Event;
use crate::stored::copies;

/// How much of them is kept. Others are read again when their turn comes.
const BYTES_MAX: usize = 16 << 20;

/// The most copies that are read at once.
const COPIES_MAX: usize = 16;

/// An event and its record.
#[derive(Debug)]
pub(crate) struct Letter {
    pub(crate) record: Arc<StoredRecord>,
    pub(crate) event: Arc<Event>,
}

impl Letter {
    fn new(record: &Arc<StoredRecord>) -> Option<Arc<Self>> {
        match Event::from_record(record) {
            Ok(event) => {
                Some(Arc::new(Self { record: Arc::clone(record), event: Arc::new(event) }))
            }
            Err(error) => {
                tracing::warn!(position = %record.position, %error, "a record is no event; it is left out");
                None
            }
        }
    }

    pub(crate) fn len(&self) -> usize {
        // Twice, for it is kept as text and taken apart.
        2 * self.record.record.body.len() + 256
    }
}

/// Letters that were read not long ago.
#[derive(Debug, Default)]
pub(crate) struct Letters {
    by_position: BTreeMap<Position, Arc<Letter>>,
    bytes: usize,
    /// How much of that was needed when it was last looked at.
    needed_bytes: usize,
}

impl Letters {
    /// The event of a record; `None` when it is none.
    pub(crate) fn open(&mut self, record: &Arc<StoredRecord>) -> Option<Arc<Letter>> {
        if let Some(letter) = self.by_position.get(&record.position) {
            return Some(Arc::clone(letter));
        }
        let letter = Letter::new(record)?;
        self.bytes += letter.len();
        self.by_position.insert(record.position, Arc::clone(&letter));
        // The oldest ones are delivered first.
        while self.bytes > BYTES_MAX
            && let Some((_, last)) = self.by_position.pop_last()
        {
            self.bytes -= last.len();
        }
        Some(letter)
    }

    /// Forgets those in between that nobody needs, from time to time: an event that waits for long keeps none of the newer
    /// ones out of memory.
    pub(crate) fn forget_others(&mut self, is_needed: impl Fn(Position) -> bool) {
        self.needed_bytes = self.needed_bytes.min(self.bytes);
        if self.bytes < (2 * self.needed_bytes).max(BYTES_MAX / 2) {
            return;
        }
        self.by_position.retain(|position, _| is_needed(*position));
        self.bytes = self.by_position.values().map(|letter| letter.len()).sum();
        self.needed_bytes = self.bytes;
    }

    pub(crate) fn get(&self, position: Position) -> Option<Arc<Letter>> {
        self.by_position.get(&position).cloned()
    }

    /// Forgets those before `position`, or all.
    pub(crate) fn forget_before(&mut self, position: Option<Position>) {
        while let Some(first) = self.by_position.first_entry()
            && position.is_none_or(|position| *first.key() < position)
        {
            self.bytes -= first.remove().len();
        }
    }
}

/// Reads the event at `position`; `None` when there is none, or not any more.
pub(crate) async fn fetch(
    store: &dyn Store,
    keyspace: KeyspaceId,
    position: Position,
) -> Result<Option<Arc<Letter>>, Error> {
    let pick = RecordSelector::After(Position::new(position.get().saturating_sub(1)));
    let request = RecordsRequest { keyspace, selector: pick, bytes_max: 1, wait: Duration::ZERO };
    let found = match store.records(request, Consistency::Linearizable).await {
        Err(Error::Rejected(Refused::RecordsDropped { .. })) => None,
        found => found?.records.into_iter().next(),
    };
    let record = found.filter(|record| record.position == position);
    let record = match record {
        None => fetch_copies(store, keyspace, position, position.next()).await?.records.pop(),
        record => record,
    };
    Ok(record.as_ref().and_then(Letter::new))
}

/// Reads the first copies of events from a position up to another, which is exclusive: these are kept no longer, and
/// subscriptions try them again.
pub(crate) async fn fetch_copies(
    store: &dyn Store,
    keyspace: KeyspaceId,
    from: Position,
    below: Position,
) -> Result<RecordsResponse, Error> {
    let range = KeyRange::Span(copies(from).into(), copies(below).into());
    let mut request = RangeRequest::new(keyspace, range);
    request.limit = Some(COPIES_MAX);
    let found = store.range(request, Consistency::Linearizable).await?;
    let mut records: Vec<_> =
        found.kvs.iter().filter_map(|kv| record_of(keyspace, &kv.value)).collect();
    // Several subscriptions may try the same one.
    records.dedup_by_key(|record| record.position);
    let is_all = found.kvs.len() < COPIES_MAX;
    let last = records.last().filter(|_| !is_all).map(|last| last.position);
    let next = last.unwrap_or_else(|| Position::new(below.get() - 1));
    Ok(RecordsResponse { records, next, revision: Revision::ZERO })
}

/// The record that an event had, whose JSON says where it was.
fn record_of(keyspace: KeyspaceId, json: &[u8]) -> Option<Arc<StoredRecord>> {
    let event = Event::from_json(json).ok()?;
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
    fn an_event_that_waits_for_long_keeps_no_newer_one_out_of_memory() {
        let event = Event::new("1", "/test", "x").unwrap().with("note", "7".repeat(9000)).unwrap();
        let mut letters = Letters::default();
        for nth in 1..3000 {
            let (position, before) = (Position::new(nth), Position::ZERO);
            let (keyspace, stream, revision) = (KeyspaceId::new(9), "7".into(), Revision::new(nth));
            let (record, time) = (event.to_record(), Default::default());
            letters.open(&Arc::new(StoredRecord {
                keyspace,
                stream,
                revision,
                position,
                prev_position: before,
                time,
                record,
            }));
            letters.forget_before(Some(Position::new(1)));
            assert!([1, nth].iter().all(|known| letters.get(Position::new(*known)).is_some()));
            letters.forget_others(|position| position.get() == 1);
        }
    }
}

//! Events that answer others.

use std::sync::Arc;
use std::time::Duration;

use synod_store::{
    Consistency, Error, KeyspaceId, Position, RecordSelector, RecordsRequest, Store, StoredRecord,
};
use tokio::time::Instant;

use crate::Event;

/// The attribute with the position of the event that this one answers.
const ANSWERS: &str = "answers";
const PAGE_BYTES: usize = 256 << 10;

/// Waits for the first event that answers the one at `position`: its attribute `answers` says so. `None` when there
/// is none in time.
///
/// # Errors
/// When the store fails.
pub async fn answer_to(
    store: &dyn Store,
    keyspace: KeyspaceId,
    position: Position,
    wait: Duration,
) -> Result<Option<Arc<StoredRecord>>, Error> {
    let (ends, mut after) = (Instant::now() + wait, position);
    let wanted = position.get().to_string();
    let is_answer = |record: &Arc<StoredRecord>| {
        let body = &record.record.body;
        // Most are not, and need not be read.
        let may_be = body.windows(ANSWERS.len()).any(|part| part == ANSWERS.as_bytes());
        may_be
            && Event::from_record(record)
                .is_ok_and(|event| event.attribute(ANSWERS).is_some_and(|text| text == wanted))
    };
    loop {
        let left = ends.saturating_duration_since(Instant::now());
        let (pick, bytes_max) = (RecordSelector::After(after), PAGE_BYTES);
        let request = RecordsRequest { keyspace, selector: pick, bytes_max, wait: left };
        let found = store.records(request, Consistency::Linearizable).await?;
        if let Some(answer) = found.records.iter().find(|record| is_answer(record)) {
            return Ok(Some(Arc::clone(answer)));
        }
        if left.is_zero() {
            return Ok(None);
        }
        after = found.next;
    }
}

//! Finds the event that replies to another event.

use std::sync::Arc;
use std::time::Duration;

use synod_store::{
    Consistency, Error, KeyspaceId, Position, RecordSelector, RecordsRequest, Store, StoredRecord,
};
use tokio::time::Instant;

use crate::CloudEvent;

/// The attribute in which a reply gives the position of its request.
const REPLY_ATTRIBUTE: &str = "answers";
const PAGE_BYTES: usize = 256 << 10;

/// Waits for the first event whose `answers` attribute is `position`. Returns `None` on timeout.
///
/// # Errors
/// Fails if the store fails.
pub async fn wait_for_reply(
    store: &dyn Store,
    keyspace: KeyspaceId,
    position: Position,
    wait: Duration,
) -> Result<Option<Arc<StoredRecord>>, Error> {
    let (deadline, mut after) = (Instant::now() + wait, position);
    let expected = position.get().to_string();
    let is_reply = |record: &Arc<StoredRecord>| {
        let body = &record.record.body;
        // Most events are not replies, so avoid parsing them.
        let has_attribute =
            body.windows(REPLY_ATTRIBUTE.len()).any(|part| part == REPLY_ATTRIBUTE.as_bytes());
        has_attribute
            && CloudEvent::from_record(record).is_ok_and(|event| {
                event.attribute(REPLY_ATTRIBUTE).is_some_and(|text| text == expected)
            })
    };
    loop {
        let remaining = deadline.saturating_duration_since(Instant::now());
        let (selector, bytes_max) = (RecordSelector::After(after), PAGE_BYTES);
        let request = RecordsRequest { keyspace, selector, bytes_max, wait: remaining };
        let page = store.records(request, Consistency::Linearizable).await?;
        if let Some(reply) = page.records.iter().find(|record| is_reply(record)) {
            return Ok(Some(Arc::clone(reply)));
        }
        if remaining.is_zero() {
            return Ok(None);
        }
        after = page.next;
    }
}

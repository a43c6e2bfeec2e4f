//! Distinguishes retried requests from collisions of event ids.
//!
//! CloudEvents identifies an event by `source` and `id`. If the stored event with that identity has
//! the same type, subject and data, the new one is a harmless retry. Otherwise the id was reused,
//! for example by a program that counts from 1 after each restart. That event is rejected, because
//! it would be lost.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::try_join_all;
use synod_events::{CloudEvent, find_delayed};
use synod_rest::{Problem, ProblemKind};
use synod_store::{
    Append, Bytes, Consistency, Position, RecordSelector, RecordsRequest, RecordsResponse,
    Revision, StoredRecord, StreamRecord,
};

use super::commit::{CommitError, REQUEST_PREFIX, RequestTxn, is_marker};
use super::lookup;
use crate::scope::AppScope;
use crate::state::AppApi;

const PAGE_BYTES: usize = 256 << 10;

/// The part of a request that is already stored.
pub(super) enum DuplicateCheck {
    AllEvents(StoredPositions),
    None,
    /// The whole request: one with the same idempotency key was committed.
    Request(StoredPositions),
    SomeEvents,
}

/// The positions of a request's stored events.
pub(super) struct StoredPositions {
    /// The positions in request order, with `None` for events that can no longer be found.
    pub(super) positions: Vec<Option<u64>>,
    /// The stream revision of the last event.
    pub(super) revision: Option<u64>,
}

/// Determines how much of a request that the store rejected is already stored.
pub(super) async fn find_duplicates(
    api: &AppApi,
    scope: &AppScope,
    request: &RequestTxn,
) -> Result<DuplicateCheck, CommitError> {
    let markers = flatten_appends(request.markers.iter().filter(|append| is_marker(append)));
    let located = find_positions(api, scope, &markers).await?;
    let marked =
        markers.iter().zip(located).find_map(|((_, marker), stored_at)| Some((marker, stored_at?)));
    let marker = match marked {
        Some((marker, position)) if !is_request_marker(marker) => {
            let detail = format!(
                "the message was already marked as taken at position {position}; nothing was \
                 written"
            );
            let problem = Problem::new(ProblemKind::MessageTaken, detail);
            return Err(CommitError::Problem(problem.with("position", position.get())));
        }
        Some((_, position)) => Some(read_one(api, scope, position).await?),
        None => None,
    };
    if let Some(Some(marker)) = &marker
        && !request.fingerprint.matches(&marker.record)
    {
        let detail = "the Idempotency-Key was used for another request of this app: choose a new key for \
             each request";
        return Err(CommitError::Problem(Problem::new(ProblemKind::IdempotencyKeyReused, detail)));
    }
    let stored = find_existing(api, scope, &flatten_appends(&request.appends)).await?;
    let revision = stored.last().and_then(|last| Some(last.as_ref()?.revision?.get()));
    let positions: Vec<_> =
        stored.iter().map(|event| event.as_ref().map(|event| event.position.get())).collect();
    let all_stored = positions.iter().all(Option::is_some);
    Ok(match marker {
        Some(_) if all_stored => DuplicateCheck::Request(StoredPositions { positions, revision }),
        // The ids differ from the stored ones, because some clients generate new ids for each
        // attempt.
        Some(Some(marker)) => DuplicateCheck::Request(
            positions_before_marker(api, scope, &marker, positions.len()).await?,
        ),
        Some(None) => DuplicateCheck::Request(StoredPositions {
            positions: vec![None; positions.len()],
            revision: None,
        }),
        None if positions.iter().all(Option::is_none) => DuplicateCheck::None,
        None if all_stored => DuplicateCheck::AllEvents(StoredPositions { positions, revision }),
        None => DuplicateCheck::SomeEvents,
    })
}

struct ExistingEvent {
    position: Position,
    /// The event's stream revision, or `None` if retention has removed it.
    revision: Option<Revision>,
}

/// Looks up each event in the store. Fails if a different event has the same source and id.
async fn find_existing(
    api: &AppApi,
    scope: &AppScope,
    events: &[(&Bytes, &StreamRecord)],
) -> Result<Vec<Option<ExistingEvent>>, CommitError> {
    let located = find_positions(api, scope, events).await?;
    let stored = events.iter().zip(located).map(async |((stream, record), stored_at)| {
        let Some(position) = stored_at else { return Ok(None) };
        match &read_one(api, scope, position).await? {
            Some(found) if !is_same(stream, record, &found.stream, &found.record) => {
                Err(id_conflict(record, position))
            }
            found => Ok(Some(ExistingEvent {
                position,
                revision: found.as_ref().map(|event| event.revision),
            })),
        }
    });
    try_join_all(stored).await
}

/// Rejects a request in which two events share a source and id, unless they are equal and not
/// delayed.
pub(super) fn check_unique_ids<'a>(
    immediate: &'a [Append],
    delayed: impl Iterator<Item = &'a Append>,
) -> Result<(), Problem> {
    let mut seen = HashMap::new();
    let immediate = flatten_appends(immediate).into_iter().map(|event| (event, false));
    for ((stream, record), is_delayed) in
        immediate.chain(flatten_appends(delayed).into_iter().map(|event| (event, true)))
    {
        let previous = seen.insert(&record.dedup_key, (stream, record));
        if previous.is_some_and(|(other, before): (&Bytes, &StreamRecord)| {
            is_delayed || !is_same(stream, record, other, before)
        }) {
            let detail =
                format!("two events of the request have {}: {UNIQUE_ID_HINT}", describe_id(record));
            return Err(Problem::new(ProblemKind::InvalidEvent, detail));
        }
    }
    Ok(())
}

/// Returns for each delayed event whether it is neither published nor scheduled. Fails if a
/// different event has the same source and id.
pub(super) async fn are_new<'a>(
    api: &AppApi,
    scope: &AppScope,
    delayed: impl Iterator<Item = &'a Append>,
) -> Result<Vec<bool>, CommitError> {
    let events = flatten_appends(delayed);
    let has_timer = events.iter().map(async |(stream, record)| {
        let Some(stored) = scheduled_event(api, scope, record).await? else { return Ok(false) };
        match is_same(stream, record, stored.stream().as_bytes(), &stored.to_record()) {
            true => Ok(true),
            false => Err(timer_conflict(record)),
        }
    });
    let has_timer: Vec<bool> = try_join_all(has_timer).await?;
    // Check published events last, because a timer may have fired in between.
    let stored = find_existing(api, scope, &events).await?;
    Ok(has_timer
        .iter()
        .zip(stored)
        .map(|(has_timer, stored)| !has_timer && stored.is_none())
        .collect())
}

/// Rejects events that have the source and id of a delayed event, which would otherwise be lost.
pub(super) async fn check_no_timer_conflict(
    api: &AppApi,
    scope: &AppScope,
    appends: &[Append],
) -> Result<(), CommitError> {
    let checks =
        flatten_appends(appends).into_iter().map(async |(_, record)| {
            match scheduled_event(api, scope, record).await? {
                Some(_) => Err(timer_conflict(record)),
                None => Ok(()),
            }
        });
    try_join_all(checks).await.map(drop)
}

/// Returns the delayed event that has the record's source and id.
async fn scheduled_event(
    api: &AppApi,
    scope: &AppScope,
    record: &StreamRecord,
) -> Result<Option<CloudEvent>, CommitError> {
    let dedup_key = String::from_utf8_lossy(record.dedup_key.as_deref().unwrap_or_default());
    let (source, id) = dedup_key.split_once('\0').unwrap_or_default();
    let found = find_delayed(api.store(), scope.keyspace, source, id).await;
    let found = found.map_err(|error| CommitError::Problem(scope.store_problem(error)))?;
    Ok(found.and_then(|found| CloudEvent::from_json(&found.value).ok()))
}

fn timer_conflict(record: &StreamRecord) -> CommitError {
    let detail = format!(
        "another event with {} is already scheduled, so nothing was written: cancel it, or \
         {UNIQUE_ID_HINT}",
        describe_id(record)
    );
    CommitError::Problem(Problem::new(ProblemKind::EventIdTaken, detail))
}

const UNIQUE_ID_HINT: &str = "give each event a unique `id`, such as a UUID";

fn id_conflict(record: &StreamRecord, position: Position) -> CommitError {
    let detail = format!(
        "another event with {} already exists at position {position}, so nothing was written: \
         {UNIQUE_ID_HINT}",
        describe_id(record)
    );
    CommitError::Problem(
        Problem::new(ProblemKind::EventIdTaken, detail).with("position", position.get()),
    )
}

/// Formats an event's source and id for a message.
fn describe_id(record: &StreamRecord) -> String {
    let dedup_key = String::from_utf8_lossy(record.dedup_key.as_deref().unwrap_or_default());
    let (source, id) = dedup_key.split_once('\0').unwrap_or_default();
    format!("source {source:?} and id {id:?}")
}

/// Returns each record with the name of its stream.
fn flatten_appends<'a>(
    appends: impl IntoIterator<Item = &'a Append>,
) -> Vec<(&'a Bytes, &'a StreamRecord)> {
    let events = appends.into_iter().flat_map(|Append { stream, records, .. }| {
        records.iter().map(move |record| (stream, record))
    });
    events.collect()
}

/// Returns whether `record` is a retry of the stored event.
fn is_same(
    stream: &[u8],
    record: &StreamRecord,
    stored_stream: &[u8],
    stored: &StreamRecord,
) -> bool {
    stream == stored_stream
        && record.kind == stored.kind
        && is_same_body(&record.body, &stored.body)
}

/// Returns whether two events have the same data and, if `sent` is delayed, the same `notbefore`.
/// Other attributes, such as the time, may differ between attempts.
fn is_same_body(sent: &[u8], stored: &[u8]) -> bool {
    if sent == stored {
        return true;
    }
    let [Ok(sent), Ok(stored)] = [sent, stored].map(CloudEvent::from_json) else { return false };
    sent.data().is_same(stored.data())
        && sent
            .attribute("notbefore")
            .is_none_or(|time| Some(time) == stored.attribute("notbefore"))
}

/// Returns the position of each event that is already stored.
async fn find_positions(
    api: &AppApi,
    scope: &AppScope,
    events: &[(&Bytes, &StreamRecord)],
) -> Result<Vec<Option<Position>>, CommitError> {
    let dedup_keys: Vec<_> = events.iter().map(|(_, record)| record.dedup_key.clone()).collect();
    let found = lookup::positions(&|txn| api.store().txn(txn), scope.keyspace, &dedup_keys).await;
    found.map_err(|error| CommitError::Problem(scope.store_problem(error)))
}

/// Returns whether a marker records an idempotency key rather than a taken message.
fn is_request_marker(marker: &StreamRecord) -> bool {
    marker
        .dedup_key
        .as_deref()
        .is_some_and(|dedup_key| dedup_key.starts_with(REQUEST_PREFIX.as_bytes()))
}

/// Reads the record at `position`. Returns `None` if retention has removed it.
async fn read_one(
    api: &AppApi,
    scope: &AppScope,
    position: Position,
) -> Result<Option<Arc<StoredRecord>>, CommitError> {
    match read(api, scope, RecordSelector::BackwardFrom(position), 1).await {
        Err(CommitError::Problem(problem)) if problem.kind == ProblemKind::EventsGone => Ok(None),
        page => Ok(page?.records.first().cloned()),
    }
}

/// Returns the positions of the events that were committed together with `marker`.
async fn positions_before_marker(
    api: &AppApi,
    scope: &AppScope,
    marker: &StoredRecord,
    count: usize,
) -> Result<StoredPositions, CommitError> {
    let mut after = Position::new(marker.position.get().saturating_sub(count as u64 + 1));
    let (mut positions, mut revision) = (Vec::new(), None);
    while after.next() < marker.position {
        let page = match read(api, scope, RecordSelector::After(after), PAGE_BYTES).await {
            Err(CommitError::Problem(problem)) if problem.kind == ProblemKind::EventsGone => break,
            page => page?,
        };
        // The records of one transaction share a timestamp.
        let events = page.records.iter().filter(|event| event.position < marker.position);
        for event in events.filter(|event| event.time == marker.time) {
            positions.push(Some(event.position.get()));
            revision = Some(event.revision.get());
        }
        after = page.next;
    }
    positions.resize(count, None);
    Ok(StoredPositions { positions, revision })
}

async fn read(
    api: &AppApi,
    scope: &AppScope,
    selector: RecordSelector,
    bytes_max: usize,
) -> Result<RecordsResponse, CommitError> {
    let (keyspace, wait) = (scope.keyspace, Duration::ZERO);
    let request = RecordsRequest { keyspace, selector, bytes_max, wait };
    let found = api.store().records(request, Consistency::Linearizable).await;
    found.map_err(|error| CommitError::Problem(scope.store_problem(error)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn compares_events_by_data_and_due_time() {
        let check = |sent: &str, stored: &str, expected| {
            let [sent, stored] = [sent, stored].map(|members| {
                format!(r#"{{"specversion":"1.0","id":"1","source":"/a","type":"t"{members}}}"#)
            });
            assert_eq!(
                is_same_body(sent.as_bytes(), stored.as_bytes()),
                expected,
                "{sent} {stored}"
            );
        };
        check(r#","trace":"a","data":{"a":1,"b":2}"#, r#","trace":"b","data":{"b":2,"a":1}"#, true);
        check(r#","data":1"#, r#","data":2"#, false);
        check(r#","data":1"#, "", false);
        check(r#","data_base64":"AA==""#, r#","data_base64":"AQ==""#, false);
        // If it counted as a retry, the delayed event would never be published.
        check(r#","notbefore":"b""#, "", false);
        check(r#","notbefore":"b""#, r#","notbefore":"b","trace":"c""#, true);
        check("", r#","notbefore":"b""#, true);
    }
}

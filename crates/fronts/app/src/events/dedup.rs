//! Whether a request was done before, or names its events as others are named.
//!
//! CloudEvents has every event told from all others by its `source` and `id`. So one that is there already with the same
//! type, subject and data was sent again, which is harmless; with others, it is another event whose name is taken, as when
//! a program counts its ids from 1 after each restart. That one is refused, since it would be lost.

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

/// How much is read at once.
const PAGE_BYTES: usize = 256 << 10;

/// What is there already of a request.
pub(super) enum DuplicateCheck {
    /// All of its events.
    AllEvents(StoredPositions),
    None,
    /// Everything: it has the key of one that was done.
    Request(StoredPositions),
    /// Some of its events.
    SomeEvents,
}

/// Where the events of a request are.
pub(super) struct StoredPositions {
    /// In their order; `None` of those that are not known any more.
    pub(super) positions: Vec<Option<u64>>,
    /// How many events the stream of the last one had with it.
    pub(super) revision: Option<u64>,
}

/// What is there already of a request that was refused.
pub(super) async fn find(
    api: &AppApi,
    scope: &AppScope,
    commit: &RequestTxn,
) -> Result<DuplicateCheck, CommitError> {
    let markers = flatten_appends(commit.markers.iter().filter(|append| is_marker(append)));
    let located = find_positions(api, scope, &markers).await?;
    let marked =
        markers.iter().zip(located).find_map(|((_, marker), stored_at)| Some((marker, stored_at?)));
    let marker = match marked {
        Some((marker, position)) if !is_request_marker(marker) => {
            let detail = format!(
                "the message was taken already, at position {position}, and nothing was done"
            );
            let problem = Problem::new(ProblemKind::MessageTaken, detail);
            return Err(CommitError::Problem(problem.with("position", position.get())));
        }
        Some((_, position)) => Some(read_one(api, scope, position).await?),
        None => None,
    };
    if let Some(Some(marker)) = &marker
        && !commit.fingerprint.matches(&marker.record)
    {
        let detail = "the Idempotency-Key was used for another request of this app: choose a new one for each";
        return Err(CommitError::Problem(Problem::new(ProblemKind::KeyReused, detail)));
    }
    let stored = find_existing(api, scope, &flatten_appends(&commit.appends)).await?;
    let revision = stored.last().and_then(|last| Some(last.as_ref()?.revision?.get()));
    let positions: Vec<_> =
        stored.iter().map(|event| event.as_ref().map(|event| event.position.get())).collect();
    let all_stored = positions.iter().all(Option::is_some);
    Ok(match marker {
        Some(_) if all_stored => DuplicateCheck::Request(StoredPositions { positions, revision }),
        // The events have other ids by now, as some clients make new ones for each attempt.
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

/// An event that is there already.
struct ExistingEvent {
    position: Position,
    /// Its place in its stream, unless it is kept no longer.
    revision: Option<Revision>,
}

/// Which events are there already, in their order. Refuses those that are others of the same name.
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

/// Refuses a request in which two events have one name, unless they come now and are the same.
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

/// Which events for later are neither there nor to come already. Refuses others of the same names.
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
    // Looked for last, since one that was to come may have come meanwhile.
    let stored = find_existing(api, scope, &events).await?;
    Ok(has_timer
        .iter()
        .zip(stored)
        .map(|(has_timer, stored)| !has_timer && stored.is_none())
        .collect())
}

/// Refuses events when others of the same names are to come, which would be lost.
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

/// The event with a record's name that is to come.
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
        "another event with {} is to come, and nothing was done: cancel it, or {UNIQUE_ID_HINT}",
        describe_id(record)
    );
    CommitError::Problem(Problem::new(ProblemKind::EventIdTaken, detail))
}

const UNIQUE_ID_HINT: &str = "give each event an `id` of its own, such as a UUID";

fn id_conflict(record: &StreamRecord, position: Position) -> CommitError {
    let detail = format!(
        "another event has {} already, at position {position}, and nothing was done: \
         {UNIQUE_ID_HINT}",
        describe_id(record)
    );
    CommitError::Problem(
        Problem::new(ProblemKind::EventIdTaken, detail).with("position", position.get()),
    )
}

/// An event's source and id, as people read them.
fn describe_id(record: &StreamRecord) -> String {
    let dedup_key = String::from_utf8_lossy(record.dedup_key.as_deref().unwrap_or_default());
    let (source, id) = dedup_key.split_once('\0').unwrap_or_default();
    format!("source {source:?} and id {id:?}")
}

/// Events with their streams.
fn flatten_appends<'a>(
    appends: impl IntoIterator<Item = &'a Append>,
) -> Vec<(&'a Bytes, &'a StreamRecord)> {
    let events = appends.into_iter().flat_map(|Append { stream, records, .. }| {
        records.iter().map(move |record| (stream, record))
    });
    events.collect()
}

/// Whether a stored event is the one that is sent.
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

/// Whether two events have the same data. The first one may also be for later, as the other then was. What else is about
/// an event, such as its time, may be made anew with each attempt.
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
    let names: Vec<_> = events.iter().map(|(_, record)| record.dedup_key.clone()).collect();
    let found = lookup::positions(&|txn| api.store().txn(txn), scope.keyspace, &names).await;
    found.map_err(|error| CommitError::Problem(scope.store_problem(error)))
}

/// Whether a mark says that a request was done, and not that a message was taken.
fn is_request_marker(marker: &StreamRecord) -> bool {
    marker
        .dedup_key
        .as_deref()
        .is_some_and(|dedup_key| dedup_key.starts_with(REQUEST_PREFIX.as_bytes()))
}

/// The record at a position, unless it is kept no longer.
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

/// Where the events of the request are that left this mark.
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
        // Those of one transaction have one time.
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
    pick: RecordSelector,
    bytes_max: usize,
) -> Result<RecordsResponse, CommitError> {
    let (keyspace, wait) = (scope.keyspace, Duration::ZERO);
    let request = RecordsRequest { keyspace, selector: pick, bytes_max, wait };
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
        // One that is put off would never come.
        check(r#","notbefore":"b""#, "", false);
        check(r#","notbefore":"b""#, r#","notbefore":"b","trace":"c""#, true);
        check("", r#","notbefore":"b""#, true);
    }
}

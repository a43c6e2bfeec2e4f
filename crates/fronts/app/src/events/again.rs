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

use super::commit::{Commit, Failure, REQUEST, is_mark};
use super::lookup;
use crate::state::AppApi;
use crate::whose::Whose;

/// How much is read at once.
const PAGE_BYTES: usize = 256 << 10;

/// What is there already of a request.
pub(super) enum Found {
    /// All of its events.
    Events(Places),
    None,
    /// Everything: it has the key of one that was done.
    Request(Places),
    /// Some of its events.
    Some,
}

/// Where the events of a request are.
pub(super) struct Places {
    /// In their order; `None` of those that are not known any more.
    pub(super) positions: Vec<Option<u64>>,
    /// How many events the stream of the last one had with it.
    pub(super) revision: Option<u64>,
}

/// What is there already of a request that was refused.
pub(super) async fn find(api: &AppApi, whose: &Whose, commit: &Commit) -> Result<Found, Failure> {
    let marks = events_of(commit.marks.iter().filter(|append| is_mark(append)));
    let places = places(api, whose, &marks).await?;
    let marked = marks.iter().zip(places).find_map(|((_, mark), place)| Some((mark, place?)));
    let mark = match marked {
        Some((mark, position)) if !is_of_request(mark) => {
            let detail = format!(
                "the message was taken already, at position {position}, and nothing was done"
            );
            let problem = Problem::new(ProblemKind::MessageTaken, detail);
            return Err(Failure::Problem(problem.with("position", position.get())));
        }
        Some((_, position)) => Some(read_one(api, whose, position).await?),
        None => None,
    };
    if let Some(Some(mark)) = &mark
        && !commit.fingerprint.matches(&mark.record)
    {
        let detail = "the Idempotency-Key was used for another request of this app: choose a new one for each";
        return Err(Failure::Problem(Problem::new(ProblemKind::KeyReused, detail)));
    }
    let known = known(api, whose, &events_of(&commit.appends)).await?;
    let revision = known.last().and_then(|last| Some(last.as_ref()?.revision?.get()));
    let positions: Vec<_> =
        known.iter().map(|one| one.as_ref().map(|one| one.position.get())).collect();
    let is_all = positions.iter().all(Option::is_some);
    Ok(match mark {
        Some(_) if is_all => Found::Request(Places { positions, revision }),
        // The events have other ids by now, as some clients make new ones for each attempt.
        Some(Some(mark)) => Found::Request(before(api, whose, &mark, positions.len()).await?),
        Some(None) => {
            Found::Request(Places { positions: vec![None; positions.len()], revision: None })
        }
        None if positions.iter().all(Option::is_none) => Found::None,
        None if is_all => Found::Events(Places { positions, revision }),
        None => Found::Some,
    })
}

/// An event that is there already.
struct Known {
    position: Position,
    /// Its place in its stream, unless it is kept no longer.
    revision: Option<Revision>,
}

/// Which events are there already, in their order. Refuses those that are others of the same name.
async fn known(
    api: &AppApi,
    whose: &Whose,
    events: &[(&Bytes, &StreamRecord)],
) -> Result<Vec<Option<Known>>, Failure> {
    let places = places(api, whose, events).await?;
    let known = events.iter().zip(places).map(async |((stream, record), place)| {
        let Some(position) = place else { return Ok(None) };
        match &read_one(api, whose, position).await? {
            Some(found) if !is_same(stream, record, &found.stream, &found.record) => {
                Err(taken(record, position))
            }
            found => Ok(Some(Known { position, revision: found.as_ref().map(|one| one.revision) })),
        }
    });
    try_join_all(known).await
}

/// Refuses a request in which two events have one name, unless they come now and are the same.
pub(super) fn check_names<'a>(
    now: &'a [Append],
    later: impl Iterator<Item = &'a Append>,
) -> Result<(), Problem> {
    let mut known = HashMap::new();
    let now = events_of(now).into_iter().map(|event| (event, false));
    for ((stream, record), is_later) in
        now.chain(events_of(later).into_iter().map(|event| (event, true)))
    {
        let same = known.insert(&record.dedup_key, (stream, record));
        if same.is_some_and(|(other, before): (&Bytes, &StreamRecord)| {
            is_later || !is_same(stream, record, other, before)
        }) {
            let detail = format!("two events of the request have {}: {REMEDY}", name_of(record));
            return Err(Problem::new(ProblemKind::InvalidEvent, detail));
        }
    }
    Ok(())
}

/// Which events for later are neither there nor to come already. Refuses others of the same names.
pub(super) async fn are_new<'a>(
    api: &AppApi,
    whose: &Whose,
    later: impl Iterator<Item = &'a Append>,
) -> Result<Vec<bool>, Failure> {
    let events = events_of(later);
    let waits = events.iter().map(async |(stream, record)| {
        let Some(known) = to_come(api, whose, record).await? else { return Ok(false) };
        match is_same(stream, record, known.stream().as_bytes(), &known.to_record()) {
            true => Ok(true),
            false => Err(taken_by_later(record)),
        }
    });
    let waits: Vec<bool> = try_join_all(waits).await?;
    // Looked for last, since one that was to come may have come meanwhile.
    let known = known(api, whose, &events).await?;
    Ok(waits.iter().zip(known).map(|(waits, known)| !waits && known.is_none()).collect())
}

/// Refuses events when others of the same names are to come, which would be lost.
pub(super) async fn check_waiting(
    api: &AppApi,
    whose: &Whose,
    appends: &[Append],
) -> Result<(), Failure> {
    let checks = events_of(appends).into_iter().map(async |(_, record)| {
        match to_come(api, whose, record).await? {
            Some(_) => Err(taken_by_later(record)),
            None => Ok(()),
        }
    });
    try_join_all(checks).await.map(drop)
}

/// The event with a record's name that is to come.
async fn to_come(
    api: &AppApi,
    whose: &Whose,
    record: &StreamRecord,
) -> Result<Option<CloudEvent>, Failure> {
    let once = String::from_utf8_lossy(record.dedup_key.as_deref().unwrap_or_default());
    let (source, id) = once.split_once('\0').unwrap_or_default();
    let found = find_delayed(api.store(), whose.keyspace, source, id).await;
    let found = found.map_err(|error| Failure::Problem(whose.refused(error)))?;
    Ok(found.and_then(|found| CloudEvent::from_json(&found.value).ok()))
}

fn taken_by_later(record: &StreamRecord) -> Failure {
    let detail = format!(
        "another event with {} is to come, and nothing was done: cancel it, or {REMEDY}",
        name_of(record)
    );
    Failure::Problem(Problem::new(ProblemKind::EventIdTaken, detail))
}

const REMEDY: &str = "give each event an `id` of its own, such as a UUID";

fn taken(record: &StreamRecord, position: Position) -> Failure {
    let detail = format!(
        "another event has {} already, at position {position}, and nothing was done: {REMEDY}",
        name_of(record)
    );
    Failure::Problem(
        Problem::new(ProblemKind::EventIdTaken, detail).with("position", position.get()),
    )
}

/// An event's source and id, as people read them.
fn name_of(record: &StreamRecord) -> String {
    let once = String::from_utf8_lossy(record.dedup_key.as_deref().unwrap_or_default());
    let (source, id) = once.split_once('\0').unwrap_or_default();
    format!("source {source:?} and id {id:?}")
}

/// Events with their streams.
fn events_of<'a>(
    appends: impl IntoIterator<Item = &'a Append>,
) -> Vec<(&'a Bytes, &'a StreamRecord)> {
    let events = appends.into_iter().flat_map(|Append { stream, records, .. }| {
        records.iter().map(move |record| (stream, record))
    });
    events.collect()
}

/// Whether a stored event is the one that is sent.
fn is_same(stream: &[u8], record: &StreamRecord, stored_in: &[u8], stored: &StreamRecord) -> bool {
    stream == stored_in && record.kind == stored.kind && is_same_body(&record.body, &stored.body)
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
async fn places(
    api: &AppApi,
    whose: &Whose,
    events: &[(&Bytes, &StreamRecord)],
) -> Result<Vec<Option<Position>>, Failure> {
    let names: Vec<_> = events.iter().map(|(_, record)| record.dedup_key.clone()).collect();
    let found = lookup::positions(&|txn| api.store().txn(txn), whose.keyspace, &names).await;
    found.map_err(|error| Failure::Problem(whose.refused(error)))
}

/// Whether a mark says that a request was done, and not that a message was taken.
fn is_of_request(mark: &StreamRecord) -> bool {
    mark.dedup_key.as_deref().is_some_and(|once| once.starts_with(REQUEST.as_bytes()))
}

/// The record at a position, unless it is kept no longer.
async fn read_one(
    api: &AppApi,
    whose: &Whose,
    position: Position,
) -> Result<Option<Arc<StoredRecord>>, Failure> {
    match read(api, whose, RecordSelector::BackwardFrom(position), 1).await {
        Err(Failure::Problem(problem)) if problem.kind == ProblemKind::EventsGone => Ok(None),
        page => Ok(page?.records.first().cloned()),
    }
}

/// Where the events of the request are that left this mark.
async fn before(
    api: &AppApi,
    whose: &Whose,
    mark: &StoredRecord,
    count: usize,
) -> Result<Places, Failure> {
    let mut after = Position::new(mark.position.get().saturating_sub(count as u64 + 1));
    let (mut positions, mut revision) = (Vec::new(), None);
    while after.next() < mark.position {
        let page = match read(api, whose, RecordSelector::After(after), PAGE_BYTES).await {
            Err(Failure::Problem(problem)) if problem.kind == ProblemKind::EventsGone => break,
            page => page?,
        };
        // Those of one transaction have one time.
        let events = page.records.iter().filter(|one| one.position < mark.position);
        for event in events.filter(|one| one.time == mark.time) {
            positions.push(Some(event.position.get()));
            revision = Some(event.revision.get());
        }
        after = page.next;
    }
    positions.resize(count, None);
    Ok(Places { positions, revision })
}

async fn read(
    api: &AppApi,
    whose: &Whose,
    pick: RecordSelector,
    bytes_max: usize,
) -> Result<RecordsResponse, Failure> {
    let (keyspace, wait) = (whose.keyspace, Duration::ZERO);
    let request = RecordsRequest { keyspace, selector: pick, bytes_max, wait };
    let found = api.store().records(request, Consistency::Linearizable).await;
    found.map_err(|error| Failure::Problem(whose.refused(error)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_event_is_the_same_when_its_data_is() {
        let check = |sent: &str, stored: &str, expect| {
            let [sent, stored] = [sent, stored].map(|members| {
                format!(r#"{{"specversion":"1.0","id":"1","source":"/a","type":"t"{members}}}"#)
            });
            assert_eq!(is_same_body(sent.as_bytes(), stored.as_bytes()), expect, "{sent} {stored}");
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

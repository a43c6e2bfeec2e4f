//! Events that time brings.
//!
//! `schedules/<name>` says up to when a schedule has brought its events. That and the events are one write, so each
//! time has one event, whoever dies and however long nobody was there.

use std::sync::Arc;

use jiff::Timestamp;
use serde::{Deserialize, Serialize};
use synod_controller::{StoreBackoff, list};
use synod_delivery::CronSchedule;
use synod_spec::{App, Overlap, Schedule};
use synod_store::{
    Append, Compare, CompareOp, Consistency, DeleteRange, Error, KeyCheck, KeyRange, KeyspaceId,
    Op, Put, RecordSelector, RecordsRequest, Revision, Store, Txn,
};

use crate::courier::{Clock, sleep_until};
use crate::key::{attribute, key_of};
use crate::stored::{SUBSCRIPTIONS, read, read_checkpoint, subscription, write};
use crate::{Event, Invalid, restored};

/// The beginning of the keys of what is known of schedules.
const SCHEDULES: &str = "schedules/";
/// A time that lies further ahead was noted by a clock that was wrong, or else the present one is.
const AHEAD_MS: u64 = 300_000;
/// The most events for times at which nobody was there.
const MISSED_MAX: usize = 1000;

/// Up to when a schedule has brought its events. One that was changed begins anew.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
struct Progress {
    until_ms: u64,
    cron: String,
    zone: String,
}

/// Publishes the events of an app's schedules, for ever.
pub(crate) async fn run(store: Arc<dyn Store>, keyspace: KeyspaceId, app: Arc<App>, now_ms: Clock) {
    let mut backoff = StoreBackoff::default();
    while let Err(error) = forget_others(&*store, keyspace, &app).await {
        tracing::warn!(app = app.name, %error, "its schedules can't begin yet");
        backoff.wait().await;
    }
    let mut first_ms = u64::MAX;
    loop {
        let mut wakes_ms = u64::MAX;
        // Less than before when the clock was set back.
        first_ms = first_ms.min(now_ms());
        for schedule in app.schedules.values() {
            match turn(&*store, keyspace, &app, schedule, (first_ms, now_ms())).await {
                Ok(next_ms) => wakes_ms = wakes_ms.min(next_ms.unwrap_or(u64::MAX)),
                Err(error) => {
                    let schedule = &*schedule.name;
                    tracing::warn!(app = app.name, schedule, %error, "its event can't be published yet");
                    backoff.wait().await;
                    wakes_ms = 0;
                }
            }
        }
        sleep_until((wakes_ms < u64::MAX).then_some(wakes_ms), &now_ms).await;
    }
}

/// Forgets how far schedules were that the manifest has no more: one that is put back begins anew.
async fn forget_others(store: &dyn Store, keyspace: KeyspaceId, app: &App) -> Result<(), Error> {
    let known = list(store, keyspace, &[KeyRange::prefix(SCHEDULES)]).await?;
    for kv in known.kvs {
        let key = kv.key.to_text_lossy();
        if key.strip_prefix(SCHEDULES).is_some_and(|name| !app.schedules.contains_key(name)) {
            let delete = DeleteRange::new(keyspace, KeyRange::Key(kv.key.clone()));
            store.txn(Txn::new(vec![Op::Delete(delete)])).await?;
        }
    }
    Ok(())
}

/// Publishes what is due. Returns when something will be. `first_ms` is from when on the clock was seen to run.
async fn turn(
    store: &dyn Store,
    keyspace: KeyspaceId,
    app: &App,
    schedule: &Schedule,
    (first_ms, now_ms): (u64, u64),
) -> Result<Option<u64>, Error> {
    let Schedule { name, cron, zone, event, overlap } = schedule;
    let timetable = match CronSchedule::new(cron, zone) {
        Ok(timetable) => timetable,
        Err(error) => {
            tracing::error!(app = app.name, schedule = name, %error, "it brings no events");
            return Ok(None);
        }
    };
    let key = format!("{SCHEDULES}{name}");
    let found = list(store, keyspace, &[KeyRange::key(&*key)]).await?;
    let known = found.kvs.first();
    let progress = known.and_then(|kv| read::<Progress>(kv).ok());
    let progress = progress.filter(|known| (&known.cron, &known.zone) == (cron, zone));
    let since_ms = match &progress {
        // Only a time that comes by the present clock decides. Nothing is lost if that is the wrong one: events of the
        // same time have the same id.
        Some(known) if known.until_ms > now_ms + AHEAD_MS => first_ms,
        Some(known) => known.until_ms,
        None => now_ms,
    };
    let mut times = match overlap {
        Overlap::All => timetable.due(since_ms, now_ms, MISSED_MAX),
        Overlap::Skip => timetable.due(since_ms, now_ms, 1),
    };
    if progress.is_some() && times.is_empty() {
        return Ok(timetable.next(since_ms));
    }
    let until_ms = times.last().copied().unwrap_or(now_ms);
    let source = format!("/schedules/{name}");
    if *overlap == Overlap::Skip
        && !times.is_empty()
        && !is_last_finished(store, keyspace, app, &source, event).await?
    {
        times.clear();
    }
    let restore = restored::revision(store, keyspace).await?;
    let is_from_backup = known.is_some_and(|kv| kv.mod_revision < restore);
    let events = times.iter().map(|time_ms| {
        event_of(&source, event, *time_ms)
            .map(|event| event.mark_restored(is_from_backup && *time_ms <= first_ms))
    });
    let events = match events.collect::<Result<Vec<_>, _>>() {
        Ok(events) => events,
        Err(error) => {
            tracing::error!(app = app.name, schedule = name, %error, "it brings no events");
            return Ok(None);
        }
    };
    let records: Vec<_> = events.iter().map(Event::to_record).collect();
    let progress = Progress { until_ms, cron: cron.clone(), zone: zone.clone() };
    let mut ops = vec![Op::Put(Put::new(keyspace, &*key, write(&progress)))];
    if !records.is_empty() {
        ops.push(Op::Append(Append::new(keyspace, source, records)));
    }
    let version = known.map_or(Revision::ZERO, |kv| kv.mod_revision);
    let check = KeyCheck::ModRevision(CompareOp::Equal, version);
    // When this fails, another daemon was faster, and the next turn sees what it wrote.
    let is_same = Compare { keyspace, range: KeyRange::key(key), check };
    store.txn(Txn::new(ops).when(is_same)).await?;
    Ok(timetable.next(until_ms))
}

fn event_of(source: &str, kind: &str, time_ms: u64) -> Result<Event, Invalid> {
    let time = i64::try_from(time_ms).ok().and_then(|ms| Timestamp::from_millisecond(ms).ok());
    let time = time.unwrap_or(Timestamp::UNIX_EPOCH).to_string();
    let event = Event::new(&time, source, kind)?.with("time", &*time)?;
    // Many frameworks refuse an empty body, which would make a dead letter of each time.
    event.with_data("application/json", b"{}")
}

/// Whether every service that listens to just this type has finished the last event of a schedule.
async fn is_last_finished(
    store: &dyn Store,
    keyspace: KeyspaceId,
    app: &App,
    source: &str,
    kind: &str,
) -> Result<bool, Error> {
    let pick = RecordSelector::Last(source.into());
    let wait = std::time::Duration::ZERO;
    let request = RecordsRequest { keyspace, selector: pick, bytes_max: 1, wait };
    let last = store.records(request, Consistency::Linearizable).await?;
    let Some(last) = last.records.first() else { return Ok(true) };
    let stored = list(store, keyspace, &[KeyRange::prefix(SUBSCRIPTIONS)]).await?;
    let listeners = app.subscriptions.values();
    // One that takes all events, as an archive does, may be behind as long as it likes.
    let mut listeners =
        listeners.filter(|spec| spec.to.is_some() && spec.on.iter().any(|on| on == kind));
    Ok(listeners.all(|spec| {
        let key = subscription(&spec.name);
        let kv = stored.kvs.iter().find(|kv| *kv.key == *key.as_bytes());
        let checkpoint = kv.and_then(|kv| read_checkpoint(kv).ok());
        checkpoint.is_none_or(|checkpoint| {
            let event = Event::from_record(last).ok();
            let key = event.zip(attribute(&checkpoint, spec));
            let key = key.map(|(event, attribute)| key_of(&event, &attribute));
            checkpoint.is_finished(last.position, key.as_ref())
        })
    }))
}

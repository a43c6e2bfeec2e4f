//! Publishes the events of cron schedules.
//!
//! `schedules/<name>` records the time up to which a schedule has fired. It is written in the same
//! transaction as the events, so crashes and downtime cause no duplicates.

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

use crate::dispatcher::{UnixClock, sleep_until};
use crate::ordering_key::{event_key, key_attribute};
use crate::storage::{
    CHECKPOINTS_PREFIX, checkpoint_key, decode_checkpoint, decode_value, encode_value,
};
use crate::{CloudEvent, InvalidEventError, restored};

const SCHEDULES_PREFIX: &str = "schedules/";
/// Progress further in the future than this means that either the earlier or the current clock is
/// wrong.
const CLOCK_SKEW_MAX_MS: u64 = 300_000;
/// The maximum number of missed times that are published after downtime.
const MISSED_MAX: usize = 1000;

/// The time up to which a schedule has fired. It is discarded if the expression or zone changes.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
struct ScheduleProgress {
    until_ms: u64,
    cron: String,
    zone: String,
}

/// Publishes the events of an app's schedules. Never returns.
pub(crate) async fn run(
    store: Arc<dyn Store>,
    keyspace: KeyspaceId,
    app: Arc<App>,
    now_ms: UnixClock,
) {
    let mut backoff = StoreBackoff::default();
    while let Err(error) = prune_removed(&*store, keyspace, &app).await {
        tracing::warn!(app = app.name, %error, "failed to start the app's schedules; retrying");
        backoff.wait().await;
    }
    let mut started_ms = u64::MAX;
    loop {
        let mut wakeup_ms = u64::MAX;
        // Track the earliest clock reading of this run, which moves back if the clock is set back.
        started_ms = started_ms.min(now_ms());
        for schedule in app.schedules.values() {
            match publish_due(&*store, keyspace, &app, schedule, (started_ms, now_ms())).await {
                Ok(next_ms) => wakeup_ms = wakeup_ms.min(next_ms.unwrap_or(u64::MAX)),
                Err(error) => {
                    let schedule = &*schedule.name;
                    tracing::warn!(app = app.name, schedule, %error, "failed to publish the schedule's event; retrying");
                    backoff.wait().await;
                    wakeup_ms = 0;
                }
            }
        }
        sleep_until((wakeup_ms < u64::MAX).then_some(wakeup_ms), &now_ms).await;
    }
}

/// Deletes the progress of schedules that the manifest no longer has, so that a re-added schedule
/// starts afresh.
async fn prune_removed(store: &dyn Store, keyspace: KeyspaceId, app: &App) -> Result<(), Error> {
    let stored = list(store, keyspace, &[KeyRange::prefix(SCHEDULES_PREFIX)]).await?;
    for kv in stored.kvs {
        let key = kv.key.to_text_lossy();
        if key.strip_prefix(SCHEDULES_PREFIX).is_some_and(|name| !app.schedules.contains_key(name))
        {
            let delete = DeleteRange::new(keyspace, KeyRange::Key(kv.key.clone()));
            store.txn(Txn::new(vec![Op::Delete(delete)])).await?;
        }
    }
    Ok(())
}

/// Publishes the events that are due and returns the next time. `started_ms` is the earliest clock
/// reading of this run.
async fn publish_due(
    store: &dyn Store,
    keyspace: KeyspaceId,
    app: &App,
    schedule: &Schedule,
    (started_ms, now_ms): (u64, u64),
) -> Result<Option<u64>, Error> {
    let Schedule { name, cron, zone, event, overlap } = schedule;
    let cron_schedule = match CronSchedule::new(cron, zone) {
        Ok(cron_schedule) => cron_schedule,
        Err(error) => {
            tracing::error!(app = app.name, schedule = name, %error, "invalid schedule; it publishes no events");
            return Ok(None);
        }
    };
    let key = format!("{SCHEDULES_PREFIX}{name}");
    let listing = list(store, keyspace, &[KeyRange::key(&*key)]).await?;
    let stored = listing.kvs.first();
    let progress = stored.and_then(|kv| decode_value::<ScheduleProgress>(kv).ok());
    let progress = progress.filter(|stored| (&stored.cron, &stored.zone) == (cron, zone));
    let since_ms = match &progress {
        // Trust the current clock, and overwrite the progress at its next scheduled time. If that
        // clock is the wrong one, nothing is lost: events for the same time have the same id.
        Some(stored) if stored.until_ms > now_ms + CLOCK_SKEW_MAX_MS => started_ms,
        Some(stored) => stored.until_ms,
        None => now_ms,
    };
    let mut times = match overlap {
        Overlap::All => cron_schedule.due_times(since_ms, now_ms, MISSED_MAX),
        Overlap::Skip => cron_schedule.due_times(since_ms, now_ms, 1),
    };
    if progress.is_some() && times.is_empty() {
        return Ok(cron_schedule.next(since_ms));
    }
    let until_ms = times.last().copied().unwrap_or(now_ms);
    let source = format!("/schedules/{name}");
    if *overlap == Overlap::Skip
        && !times.is_empty()
        && !is_last_finished(store, keyspace, app, &source, event).await?
    {
        times.clear();
    }
    let restore_revision = restored::last_restore_revision(store, keyspace).await?;
    let is_from_backup = stored.is_some_and(|kv| kv.mod_revision < restore_revision);
    let events = times.iter().map(|time_ms| {
        build_event(&source, event, *time_ms)
            .map(|event| event.mark_restored(is_from_backup && *time_ms <= started_ms))
    });
    let events = match events.collect::<Result<Vec<_>, _>>() {
        Ok(events) => events,
        Err(error) => {
            tracing::error!(app = app.name, schedule = name, %error, "failed to build the schedule's event");
            return Ok(None);
        }
    };
    let records: Vec<_> = events.iter().map(CloudEvent::to_record).collect();
    let progress = ScheduleProgress { until_ms, cron: cron.clone(), zone: zone.clone() };
    let mut ops = vec![Op::Put(Put::new(keyspace, &*key, encode_value(&progress)))];
    if !records.is_empty() {
        ops.push(Op::Append(Append::new(keyspace, source, records)));
    }
    let version = stored.map_or(Revision::ZERO, |kv| kv.mod_revision);
    let check = KeyCheck::ModRevision(CompareOp::Equal, version);
    // If the comparison fails, another daemon published first, and the next call reads its
    // progress.
    let is_unchanged = Compare { keyspace, range: KeyRange::key(key), check };
    store.txn(Txn::new(ops).when(is_unchanged)).await?;
    Ok(cron_schedule.next(until_ms))
}

fn build_event(source: &str, kind: &str, time_ms: u64) -> Result<CloudEvent, InvalidEventError> {
    let time = i64::try_from(time_ms).ok().and_then(|ms| Timestamp::from_millisecond(ms).ok());
    let time = time.unwrap_or(Timestamp::UNIX_EPOCH).to_string();
    let event = CloudEvent::new(&time, source, kind)?.with("time", &*time)?;
    // Many frameworks reject an empty body, which would make every event a dead letter.
    event.with_data("application/json", b"{}")
}

/// Returns whether every push subscription that names exactly this type has finished the schedule's
/// last event.
async fn is_last_finished(
    store: &dyn Store,
    keyspace: KeyspaceId,
    app: &App,
    source: &str,
    kind: &str,
) -> Result<bool, Error> {
    let selector = RecordSelector::Last(source.into());
    let wait = std::time::Duration::ZERO;
    let request = RecordsRequest { keyspace, selector, bytes_max: 1, wait };
    let last = store.records(request, Consistency::Linearizable).await?;
    let Some(last) = last.records.first() else { return Ok(true) };
    let stored = list(store, keyspace, &[KeyRange::prefix(CHECKPOINTS_PREFIX)]).await?;
    let subscribers = app.subscriptions.values();
    // Wildcard subscribers, such as an archive, may lag without delaying the schedule.
    let mut subscribers =
        subscribers.filter(|spec| spec.to.is_some() && spec.on.iter().any(|on| on == kind));
    Ok(subscribers.all(|spec| {
        let key = checkpoint_key(&spec.name);
        let kv = stored.kvs.iter().find(|kv| *kv.key == *key.as_bytes());
        let checkpoint = kv.and_then(|kv| decode_checkpoint(kv).ok());
        checkpoint.is_none_or(|checkpoint| {
            let event = CloudEvent::from_record(last).ok();
            let key = event.zip(key_attribute(&checkpoint, spec));
            let key = key.map(|(event, attribute)| event_key(&event, &attribute));
            checkpoint.is_finished(last.position, key.as_ref())
        })
    }))
}

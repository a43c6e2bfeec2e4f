//! Publishes delayed events.
//!
//! An event with the attribute `notbefore` is stored under
//! `timers/<due in ms, 14 digits>/<source>\0<id>`. When it is due, one transaction deletes the
//! timer and appends the event to its stream, so it is published exactly once despite crashes. It
//! gets its position only then, and thus delays no other event.

mod order;

use std::sync::Arc;
use std::time::Duration;

use jiff::Timestamp;
use jiff::civil::Date;
use jiff::fmt::temporal::Pieces;
use synod_controller::{StoreBackoff, list};
use synod_keyspace::Error as KeyspaceError;
use synod_store::{
    Append, AppendCondition, Compare, CompareOp, Consistency, DeleteRange, Error, KeyCheck,
    KeyRange, KeyValue, KeyspaceId, Op, Put, RangeRequest, Store, Txn, WatchRequest,
};
use tokio::time::timeout;

pub(crate) use order::event_json;
pub use order::with_batch_index;

use crate::dispatcher::UnixClock;
use crate::{CloudEvent, restored};

pub(crate) const TIMERS_PREFIX: &str = "timers/";
/// The prefix of the index from an event's source and id to its timer.
pub(crate) const TIMER_INDEX_PREFIX: &str = "later/";
/// The length of the due time in a key, including the slash after it.
const DUE_LEN: usize = 15;
/// The largest 14-digit time, in the year 5138. Later times are clamped to it.
const DUE_MAX_MS: u64 = 99_999_999_999_999;
/// The most timers in one transaction, and their total size unless there is only one.
const BATCH_MAX: usize = 64;
const BATCH_BYTES: usize = 256 << 10;
/// Limits each sleep, because the wall clock may be adjusted meanwhile.
const SLEEP_MAX: Duration = Duration::from_secs(60);

/// Returns the write that stores `event` until `due_ms`, in milliseconds since the Unix epoch.
#[must_use]
pub fn timer_put(keyspace: KeyspaceId, due_ms: u64, event: &CloudEvent) -> Put {
    let due_ms = due_ms.min(DUE_MAX_MS);
    let key = format!("{TIMERS_PREFIX}{due_ms:014}/{}\0{}", event.source(), event.id());
    Put::new(keyspace, key, event.to_json())
}

/// Returns the index key that belongs to a timer's key.
pub(crate) fn timer_index_key(timer: &[u8]) -> Vec<u8> {
    [TIMER_INDEX_PREFIX.as_bytes(), timer.get(TIMERS_PREFIX.len() + DUE_LEN..).unwrap_or_default()]
        .concat()
}

/// Returns the event's `notbefore` in milliseconds since the Unix epoch.
///
/// # Errors
/// Fails with the attribute's value if it is not an RFC 3339 timestamp.
pub fn not_before_ms(event: &CloudEvent) -> Result<Option<u64>, String> {
    let Some(text) = event.attribute("notbefore") else { return Ok(None) };
    parse_time_ms(&text).map(Some).ok_or_else(|| text.into_owned())
}

/// Parses an RFC 3339 timestamp into milliseconds since the Unix epoch. Times before the epoch
/// become zero.
#[must_use]
pub fn parse_time_ms(text: &str) -> Option<u64> {
    if let Ok(time) = text.parse::<Timestamp>() {
        return Some(u64::try_from(time.as_millisecond()).unwrap_or_default());
    }
    // 9999-12-31, which is often used for "never", is outside the range of `Timestamp`.
    let pieces = Pieces::parse(text).ok()?;
    let is_last = pieces.date().year() == Date::MAX.year() && pieces.time().is_some();
    pieces.offset().filter(|_| is_last).map(|_| DUE_MAX_MS)
}

fn due_ms(kv: &KeyValue) -> u64 {
    let digits = kv.key.strip_prefix(TIMERS_PREFIX.as_bytes()).and_then(|rest| rest.get(..14));
    digits.and_then(|digits| std::str::from_utf8(digits).ok()?.parse().ok()).unwrap_or_default()
}

/// Publishes timers as they come due. Never returns.
pub(crate) async fn run(store: Arc<dyn Store>, keyspace: KeyspaceId, now_ms: UnixClock) {
    let (mut backoff, started_ms) = (StoreBackoff::default(), now_ms());
    loop {
        if let Err(error) = publish_due(&*store, keyspace, started_ms, &now_ms).await {
            tracing::warn!(%error, "failed to publish delayed events; retrying");
            backoff.wait().await;
        }
    }
}

/// Publishes a page of due timers. If none is due, waits until one is, or until an earlier timer is
/// added.
async fn publish_due(
    store: &dyn Store,
    keyspace: KeyspaceId,
    started_ms: u64,
    now_ms: &UnixClock,
) -> Result<(), Error> {
    let range = KeyRange::prefix(TIMERS_PREFIX);
    let mut request = RangeRequest::new(keyspace, range.clone());
    request.limit = Some(BATCH_MAX);
    let page = store.range(request, Consistency::Linearizable).await?;
    let now = now_ms();
    let mut due: Vec<_> = page.kvs.iter().filter(|kv| due_ms(kv) <= now).cloned().collect();
    if let Some(last_ms) = due.last().map(|kv| due_ms(kv)) {
        if page.more && due.len() == page.kvs.len() {
            // The page may end within the timers of one millisecond, which can only be sorted together.
            due.retain(|kv| due_ms(kv) < last_ms);
            if due.is_empty() {
                let same_time = KeyRange::prefix(format!("{TIMERS_PREFIX}{last_ms:014}/"));
                due = list(store, keyspace, &[same_time]).await?.kvs;
            }
        }
        order::sort(&mut due);
        // A timer from a backup that came due before this daemon started may already have fired in
        // the original store. Mark its event as a possible duplicate.
        let restore_revision = restored::last_restore_revision(store, keyspace).await?;
        let is_restored =
            |kv: &KeyValue| kv.mod_revision < restore_revision && due_ms(kv) <= started_ms;
        return publish_in_order(store, keyspace, &due, &is_restored).await;
    }
    let next_ms = page.kvs.first().map(|kv| due_ms(kv));
    let earlier_timer = async {
        let from = Some(page.revision.next());
        let mut watch = store.watch(WatchRequest { keyspace, range, from }).await?;
        loop {
            let batch = watch.next().await?;
            if batch.events.iter().any(|event| next_ms.is_none_or(|next| due_ms(&event.kv) < next))
            {
                return Ok(());
            }
        }
    };
    match next_ms {
        None => earlier_timer.await,
        Some(next_ms) => {
            let remaining = Duration::from_millis(next_ms.saturating_sub(now)).min(SLEEP_MAX);
            timeout(remaining, earlier_timer).await.unwrap_or(Ok(()))
        }
    }
}

/// Publishes one batch at a time, so that no event overtakes another after a failure.
async fn publish_in_order(
    store: &dyn Store,
    keyspace: KeyspaceId,
    mut timers: &[Arc<KeyValue>],
    is_restored: &(dyn Fn(&KeyValue) -> bool + Sync),
) -> Result<(), Error> {
    while !timers.is_empty() {
        let (batch, rest) = timers.split_at(batch_len(timers));
        let ops =
            batch.iter().map(|kv| Op::Txn(publish_txn(keyspace, kv, is_restored(kv)))).collect();
        match store.txn(Txn::new(ops)).await {
            Ok(_) => {}
            // The error does not identify the event, so publish them one by one.
            Err(Error::Rejected(_)) => {
                for kv in batch {
                    publish(store, keyspace, kv, is_restored(kv)).await?;
                }
            }
            Err(error) => return Err(error),
        }
        timers = rest;
    }
    Ok(())
}

fn batch_len(timers: &[Arc<KeyValue>]) -> usize {
    let mut bytes = 0;
    let fitting = timers.iter().take(BATCH_MAX).take_while(|kv| {
        bytes += kv.value.len();
        bytes <= BATCH_BYTES
    });
    fitting.count().max(1)
}

/// Returns the transaction that replaces a timer with its event. It does nothing if the timer was cancelled, or
/// published by another daemon.
fn publish_txn(keyspace: KeyspaceId, kv: &KeyValue, is_restored: bool) -> Txn {
    let range = KeyRange::Key(kv.key.clone());
    let check = KeyCheck::ModRevision(CompareOp::Equal, kv.mod_revision);
    let is_unchanged = Compare { keyspace, range: range.clone(), check };
    let index_key = KeyRange::key(timer_index_key(&kv.key));
    let mut ops = vec![
        Op::Delete(DeleteRange::new(keyspace, range)),
        Op::Delete(DeleteRange::new(keyspace, index_key)),
    ];
    match CloudEvent::from_json(&kv.value) {
        Ok(event) => {
            let event = event.mark_restored(is_restored);
            let append = Append::new(keyspace, event.stream(), vec![event.to_record()]);
            // An event with the same source and id may have been published while the timer was
            // being stored.
            ops.push(Op::Append(Append { expect: AppendCondition::New, ..append }));
        }
        Err(error) => {
            tracing::error!(key = kv.key.to_text_lossy(), %error, "timer holds an invalid event");
        }
    }
    Txn::new(ops).when(is_unchanged)
}

async fn publish(
    store: &dyn Store,
    keyspace: KeyspaceId,
    kv: &KeyValue,
    is_restored: bool,
) -> Result<(), Error> {
    let mut txn = publish_txn(keyspace, kv, is_restored);
    match store.txn(txn.clone()).await {
        Err(Error::Rejected(refused)) if is_permanent(&refused) => {
            // Drop the timer, which would otherwise block all later ones forever.
            tracing::error!(key = kv.key.to_text_lossy(), %refused, "dropping a delayed event that the store rejected");
            txn.then.retain(|op| matches!(op, Op::Delete(_)));
            store.txn(txn).await.map(drop)
        }
        result => result.map(drop),
    }
}

/// Returns whether a retry would fail in the same way.
fn is_permanent(error: &KeyspaceError) -> bool {
    matches!(
        error,
        KeyspaceError::EmptyStreamName
            | KeyspaceError::RecordExists { .. }
            | KeyspaceError::TooManyTags { .. }
    )
}

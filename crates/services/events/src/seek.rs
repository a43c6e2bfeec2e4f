//! Moves the position of a subscription, to replay or skip events.

use std::time::Duration;

use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;
use synod_controller::list;
use synod_delivery::{Checkpoint, OpenRecord};
use synod_keyspace::Error as KeyspaceError;
use synod_spec::Subscription;
use synod_store::{
    Consistency, DeleteRange, Error as StoreError, KeyRange, KeyspaceId, Op, Position, Put,
    RecordSelector, RecordsRequest,
};

use crate::event_cache::fetch_event;
use crate::ordering_key::key_attribute;
use crate::start_position::{earliest_position, last_position};
use crate::storage::{DeadLetter, dead_letter_key, dead_letters_from, decode_value, encode_value};
use crate::subscriptions::CONFLICT_ATTEMPTS;
use crate::{CloudEvent, SubscriptionError, Subscriptions, TypeFilter};

/// The maximum number of dead letters that one move deletes.
const DEAD_LETTER_DELETES_MAX: usize = 4000;

/// The point from which a subscription should resume.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SeekTarget {
    /// After this position.
    After(Position),
    /// After the newest event.
    End,
    /// At the first event at or after this time, in milliseconds since the Unix epoch.
    Time(u64),
}

/// The new position of a subscription, and the effect on its undelivered events.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[cfg_attr(feature = "schema", schemars(rename = "Moved"))]
pub struct SeekResult {
    /// Delivery resumes after this position.
    pub position: u64,
    /// The number of earlier events that are still being retried.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub open: u64,
    /// The number of earlier failing events that became dead letters.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub dead: u64,
    /// The number of skipped events. From 1000 on, it is a lower bound.
    #[serde(default, skip_serializing_if = "is_zero")]
    #[serde(rename = "passed")]
    pub skipped: u64,
}

fn is_zero(count: &u64) -> bool {
    *count == 0
}

impl Subscriptions {
    /// Moves a subscription to `target`. Earlier unfinished events are still retried, unless the
    /// target is the end, or the subscription has no key and they would block all others.
    ///
    /// # Errors
    /// Fails if the target is past the newest event, the checkpoint keeps changing, or the store
    /// fails.
    pub async fn seek(
        &self,
        app: &str,
        spec: &Subscription,
        target: SeekTarget,
    ) -> Result<SeekResult, SubscriptionError> {
        let (name, keyspace) = (&*spec.name, self.keyspaces().get_or_create(app).await?);
        let last = last_position(&*self.store, keyspace).await?;
        let done = match target {
            SeekTarget::After(position) if position > last => {
                return Err(SubscriptionError::FuturePosition { position, newest: last });
            }
            SeekTarget::After(Position::ZERO) => earliest_position(&*self.store, keyspace).await?,
            SeekTarget::After(position) => position,
            SeekTarget::End => last,
            SeekTarget::Time(at_ms) => self.last_position_before(keyspace, last, at_ms).await?,
        };
        for _ in 0..CONFLICT_ATTEMPTS {
            let (version, before) = self.load_checkpoint(keyspace, name).await?;
            let oldest_retained = self.first_retained(keyspace, done).await?;
            let mut checkpoint = before.moved_to(done, oldest_retained);
            let mut ops = self.dead_letter_deletes(keyspace, spec, oldest_retained).await?;
            let mut moved = SeekResult { position: done.get(), ..SeekResult::default() };
            if target == SeekTarget::End {
                moved.skipped = count_pending(&checkpoint);
                (checkpoint.open, checkpoint.backlogs) = Default::default();
            } else if key_attribute(&checkpoint, spec).is_none() {
                let open = std::mem::take(&mut checkpoint.open);
                moved.dead = open.len() as u64;
                for (position, open) in open {
                    ops.push(self.dead_letter_put(app, keyspace, name, position, &open).await?);
                }
            }
            moved.open = count_pending(&checkpoint);
            moved.skipped += self.count_subscribed(keyspace, spec, before.done, done).await?.count;
            if self
                .try_update_checkpoint(keyspace, name, version, checkpoint, ops, Vec::new())
                .await?
            {
                return Ok(moved);
            }
        }
        Err(SubscriptionError::Conflict { name: name.to_owned() })
    }

    /// Returns the write that turns an unfinished event into a dead letter.
    async fn dead_letter_put(
        &self,
        app: &str,
        keyspace: KeyspaceId,
        name: &str,
        position: Position,
        open: &OpenRecord,
    ) -> Result<Op, SubscriptionError> {
        let live = self.live_statuses(app).await.into_iter().find(|status| status.name == name);
        let failure = live.and_then(|status| status.last_failure);
        let failure = failure.filter(|failure| failure.position == position.get());
        let (reason, attempts) = failure.map_or_else(
            || ("undelivered when the subscription was moved past it".to_owned(), 0),
            |failure| (failure.reason, failure.attempt),
        );
        let cached = fetch_event(&*self.store, keyspace, position).await?;
        let event = cached.map(|cached| DeadLetter::event_json(&cached.record));
        let dead = DeadLetter {
            position: position.get(),
            reason,
            attempts,
            since_ms: open.first_failure_ms,
            at_ms: (self.now_ms)(),
            event: event.unwrap_or_else(|| RawValue::NULL.to_owned()),
        };
        Ok(Op::Put(Put::new(keyspace, dead_letter_key(name, position), encode_value(&dead))))
    }

    /// Returns deletes for the dead letters from `first` on, whose events will be redelivered. Dead
    /// letters whose type no longer matches `on` are kept.
    async fn dead_letter_deletes(
        &self,
        keyspace: KeyspaceId,
        spec: &Subscription,
        first: Position,
    ) -> Result<Vec<Op>, SubscriptionError> {
        let range = dead_letters_from(&spec.name, first);
        let response = list(&*self.store, keyspace, &[range]).await?;
        let types = TypeFilter::new(&spec.on);
        let mut ops = Vec::new();
        for kv in &response.kvs {
            let event = decode_value::<DeadLetter>(kv)?.event;
            let event = CloudEvent::from_json(event.get().as_bytes());
            if event.is_ok_and(|event| types.matches(event.kind().as_bytes())) {
                ops.push(Op::Delete(DeleteRange::new(keyspace, KeyRange::Key(kv.key.clone()))));
            }
        }
        // Dead letters that do not fit into one transaction are left to the operator.
        ops.truncate(DEAD_LETTER_DELETES_MAX);
        Ok(ops)
    }

    /// Finds the last position whose event is older than `at_ms`, by binary search.
    async fn last_position_before(
        &self,
        keyspace: KeyspaceId,
        last: Position,
        at_ms: u64,
    ) -> Result<Position, StoreError> {
        let (mut low, mut high) = (0, last.get() + 1);
        while high - low > 1 {
            let middle = low + (high - low) / 2;
            let selector = RecordSelector::After(Position::new(middle - 1));
            let request = RecordsRequest { keyspace, selector, bytes_max: 1, wait: Duration::ZERO };
            let response = match self.store.records(request, Consistency::Linearizable).await {
                Err(StoreError::Rejected(KeyspaceError::RecordsDropped { oldest })) => {
                    low = low.max((oldest.get() - 1).min(high - 1));
                    continue;
                }
                response => response?,
            };
            let is_older = response
                .records
                .first()
                .is_some_and(|record| record.time.as_nanos() / 1_000_000 < at_ms);
            if is_older { low = middle } else { high = middle }
        }
        Ok(Position::new(low))
    }
}

/// Counts the events that are being retried or are queued behind such events.
fn count_pending(checkpoint: &Checkpoint) -> u64 {
    let open = checkpoint.open.values().filter(|open| !open.is_held);
    open.count() as u64 + checkpoint.backlogs.values().map(|backlog| backlog.count).sum::<u64>()
}

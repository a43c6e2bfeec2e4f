//! Skips one event that blocks a subscription, and keeps it as a dead letter.
//!
//! One transaction stores the dead letter and removes the event from the checkpoint. The daemon that delivers follows
//! the checkpoint, so a skip works through any daemon and survives a crash.

use std::time::Duration;

use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;
use synod_store::{Error as StoreError, KeyspaceId, Op, Position, Put};
use tokio::time::sleep;

use crate::event_cache::fetch_event;
use crate::rebuild_subscription::{base_name, is_rebuild};
use crate::storage::{DeadLetter, dead_letter_key, encode_value};
use crate::{DeliveryFailure, SubscriptionError, Subscriptions};

/// The retries must outlast the longest interval between checkpoint writes, because an event can be
/// skipped only once the stored checkpoint lists it.
const ATTEMPTS: usize = 150;
const RETRY_DELAY: Duration = Duration::from_millis(50);

/// The result of a skip.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct SkippedEvent {
    /// The position of the event, which is now a dead letter.
    pub position: u64,
}

impl Subscriptions {
    /// Skips the failing or held event at `position`, or the oldest such event.
    ///
    /// # Errors
    /// Fails if there is no such event, the app has no space for the dead letter, or the store
    /// fails.
    pub async fn skip(
        &self,
        app: &str,
        name: &str,
        position: Option<Position>,
    ) -> Result<SkippedEvent, SubscriptionError> {
        let keyspace = self.keyspaces().get_or_create(app).await?;
        for _ in 0..ATTEMPTS {
            let live = self.live_statuses(app).await.into_iter().find(|live| live.name == name);
            let (version, mut stored) = self.load_checkpoint(keyspace, name).await?;
            let current = live.as_ref().map_or(&stored, |live| &live.checkpoint);
            let result = current
                .blocking()
                .find(|(target, _)| position.is_none_or(|requested| requested == *target));
            let (target, since_ms) = result
                .map(|(target, open)| (target, open.first_failure_ms))
                .ok_or_else(|| nothing_to_skip(name, position))?;
            // An event that has only just failed appears in the next checkpoint.
            let Some(open) = stored.open.remove(&target) else {
                sleep(RETRY_DELAY).await;
                continue;
            };
            let mut ops = Vec::new();
            // A held event already has its dead letter.
            if !open.is_held {
                let failure = live.as_ref().and_then(|live| live.failures.get(&target));
                let letter = self.skipped_dead_letter(keyspace, target, since_ms, failure).await?;
                ops.push(Op::Put(Put::new(
                    keyspace,
                    dead_letter_key(name, target),
                    encode_value(&letter),
                )));
                self.keyspaces().admit(keyspace, &ops).await?;
            }
            if self.try_update_checkpoint(keyspace, name, version, stored, ops, Vec::new()).await? {
                return Ok(SkippedEvent { position: target.get() });
            }
        }
        Err(SubscriptionError::Conflict { name: name.to_owned() })
    }

    async fn skipped_dead_letter(
        &self,
        keyspace: KeyspaceId,
        position: Position,
        since_ms: Option<u64>,
        failure: Option<&DeliveryFailure>,
    ) -> Result<DeadLetter, StoreError> {
        let cached = fetch_event(&*self.store, keyspace, position).await?;
        let event = cached.map(|cached| DeadLetter::event_json(&cached.record));
        Ok(DeadLetter {
            position: position.get(),
            reason: failure.map_or("skipped".into(), |last| format!("skipped: {}", last.reason)),
            attempts: failure.map_or(0, |last| last.attempt),
            since_ms,
            at_ms: (self.now_ms)(),
            event: event.unwrap_or_else(|| RawValue::NULL.to_owned()),
        })
    }
}

fn nothing_to_skip(name: &str, position: Option<Position>) -> SubscriptionError {
    let subject =
        position.map_or("no event is".to_owned(), |target| format!("event {target} is not"));
    let reason = if is_rebuild(name) {
        format!("{subject} failing or held in the rebuild; see `synod projection ls`")
    } else {
        format!("{subject} failing or held; see `synod subscription show {name}`")
    };
    SubscriptionError::NothingToSkip { name: base_name(name).to_owned(), reason }
}

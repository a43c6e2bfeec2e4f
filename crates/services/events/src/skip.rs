//! Skips one event that blocks a subscription, and keeps it as a dead letter.
//!
//! One transaction stores the dead letter and removes the event from the checkpoint. The daemon that delivers follows
//! the checkpoint, so a skip works through any daemon and survives a crash.

use std::time::Duration;

use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;
use synod_store::{Error as StoreError, KeyspaceId, Op, Position, Put};
use tokio::time::sleep;

use crate::letters::fetch;
use crate::rebuild_subscription::{is_beside, own_name};
use crate::stored::{DeadLetter, dead_letter, write};
use crate::{Failure, SubscriptionError, Subscriptions};

/// Together these exceed the longest interval between two checkpoints.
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
    /// When there is no such event, the app has no space for the dead letter, or the store fails.
    pub async fn skip(
        &self,
        app: &str,
        name: &str,
        position: Option<Position>,
    ) -> Result<SkippedEvent, SubscriptionError> {
        let keyspace = self.keyspaces().of(app).await?;
        for _ in 0..ATTEMPTS {
            let line = self.live(app).await.into_iter().find(|line| line.name == name);
            let (version, mut stored) = self.stored(keyspace, name).await?;
            let current = line.as_ref().map_or(&stored, |line| &line.checkpoint);
            let found = current.blocking().find(|(at, _)| position.is_none_or(|one| one == *at));
            let (at, since_ms) = found
                .map(|(at, open)| (at, open.since_ms))
                .ok_or_else(|| nothing_to_skip(name, position))?;
            // An event that has only just failed appears in the next checkpoint.
            let Some(open) = stored.open.remove(&at) else {
                sleep(RETRY_DELAY).await;
                continue;
            };
            let mut ops = Vec::new();
            // A held event already has its dead letter.
            if !open.is_held {
                let failure = line.as_ref().and_then(|line| line.failures.get(&at));
                let letter = self.skipped_letter(keyspace, at, since_ms, failure).await?;
                ops.push(Op::Put(Put::new(keyspace, dead_letter(name, at), write(&letter))));
                self.keyspaces().admit(keyspace, &ops).await?;
            }
            if self.change(keyspace, name, version, stored, ops, Vec::new()).await? {
                return Ok(SkippedEvent { position: at.get() });
            }
        }
        Err(SubscriptionError::Conflict { name: name.to_owned() })
    }

    async fn skipped_letter(
        &self,
        keyspace: KeyspaceId,
        position: Position,
        since_ms: Option<u64>,
        failure: Option<&Failure>,
    ) -> Result<DeadLetter, StoreError> {
        let letter = fetch(&*self.store, keyspace, position).await?;
        let event = letter.map(|letter| DeadLetter::event_of(&letter.record));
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
    let subject = position.map_or("no event is".to_owned(), |at| format!("event {at} is not"));
    let reason = if is_beside(name) {
        format!("{subject} failing or held in the rebuild; see `synod projection ls`")
    } else {
        format!("{subject} failing or held; see `synod subscription show {name}`")
    };
    SubscriptionError::NothingToSkip { name: own_name(name).to_owned(), reason }
}

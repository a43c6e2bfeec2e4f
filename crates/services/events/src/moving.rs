//! Has subscriptions go on elsewhere: older events come again, or some are left out.

use std::time::Duration;

use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;
use synod_controller::list;
use synod_delivery::{Checkpoint, OpenRecord};
use synod_keyspace::Error as Refused;
use synod_spec::Subscription;
use synod_store::{
    Consistency, DeleteRange, Error as StoreError, KeyRange, KeyspaceId, Op, Position, Put,
    RecordSelector, RecordsRequest,
};

use crate::beginning::{last_position, start};
use crate::key::attribute;
use crate::letters::fetch;
use crate::stored::{DeadLetter, dead_letter, dead_letters_from, read, write};
use crate::subscriptions::ATTEMPTS;
use crate::{Event, SubscriptionError, Subscriptions, Types};

/// The most dead letters that one move deletes.
const LETTERS_MAX: usize = 4000;

/// Where a subscription is to go on.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Goal {
    /// After this position.
    After(Position),
    /// After the newest event.
    End,
    /// With the first event of this time or later, in milliseconds since the Unix epoch.
    Time(u64),
}

/// Where a subscription goes on, and what becomes of events that it had not delivered.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Moved {
    /// After this position.
    pub position: u64,
    /// So many events before it are still tried.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub open: u64,
    /// So many events before it had been tried in vain, and are dead letters now.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub dead: u64,
    /// So many are passed over. From 1000 on it may be more.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub passed: u64,
}

fn is_zero(count: &u64) -> bool {
    *count == 0
}

impl Subscriptions {
    /// Has a subscription go on elsewhere. What it had not finished before that is still tried, unless all others would
    /// wait for it, or it goes to the end.
    ///
    /// # Errors
    /// When the store fails.
    pub async fn go_to(
        &self,
        app: &str,
        spec: &Subscription,
        goal: Goal,
    ) -> Result<Moved, SubscriptionError> {
        let (name, keyspace) = (&*spec.name, self.keyspaces().of(app).await?);
        let last = last_position(&*self.store, keyspace).await?;
        let done = match goal {
            Goal::After(position) if position > last => {
                return Err(SubscriptionError::Ahead { position, newest: last });
            }
            Goal::After(Position::ZERO) => start(&*self.store, keyspace).await?,
            Goal::After(position) => position,
            Goal::End => last,
            Goal::Time(at_ms) => self.before(keyspace, last, at_ms).await?,
        };
        for _ in 0..ATTEMPTS {
            let (version, before) = self.stored(keyspace, name).await?;
            let kept = self.first_kept(keyspace, done).await?;
            let mut checkpoint = before.moved_to(done, kept);
            let mut ops = self.forget_letters(keyspace, spec, kept).await?;
            let mut moved = Moved { position: done.get(), ..Moved::default() };
            if goal == Goal::End {
                moved.passed = count_tried(&checkpoint);
                (checkpoint.open, checkpoint.backlogs) = Default::default();
            } else if attribute(&checkpoint, spec).is_none() {
                let open = std::mem::take(&mut checkpoint.open);
                moved.dead = open.len() as u64;
                for (position, open) in open {
                    ops.push(self.give_up(app, keyspace, name, position, &open).await?);
                }
            }
            moved.open = count_tried(&checkpoint);
            moved.passed += self.wanted(keyspace, spec, before.done, done).await?.count;
            if self.change(keyspace, name, version, checkpoint, ops, Vec::new()).await? {
                return Ok(moved);
            }
        }
        Err(SubscriptionError::Conflict { name: name.to_owned() })
    }

    /// The dead letter of an event that is tried no more.
    async fn give_up(
        &self,
        app: &str,
        keyspace: KeyspaceId,
        name: &str,
        position: Position,
        open: &OpenRecord,
    ) -> Result<Op, SubscriptionError> {
        let live = self.live(app).await.into_iter().find(|line| line.name == name);
        let failure = live.and_then(|line| line.failure);
        let failure = failure.filter(|failure| failure.position == position.get());
        let (reason, attempts) = failure.map_or_else(
            || ("it was not taken when the subscription was moved on".to_owned(), 0),
            |failure| (failure.reason, failure.attempt),
        );
        let letter = fetch(&*self.store, keyspace, position).await?;
        let event = letter.map(|letter| DeadLetter::event_of(&letter.record));
        let dead = DeadLetter {
            position: position.get(),
            reason,
            attempts,
            since_ms: open.since_ms,
            at_ms: (self.now_ms)(),
            event: event.unwrap_or_else(|| RawValue::NULL.to_owned()),
        };
        Ok(Op::Put(Put::new(keyspace, dead_letter(name, position), write(&dead))))
    }

    /// Deletes the dead letters from `first` on, whose events come again. Those of types that are in `on` no more stay.
    async fn forget_letters(
        &self,
        keyspace: KeyspaceId,
        spec: &Subscription,
        first: Position,
    ) -> Result<Vec<Op>, SubscriptionError> {
        let range = dead_letters_from(&spec.name, first);
        let found = list(&*self.store, keyspace, &[range]).await?;
        let types = Types::new(&spec.on);
        let mut ops = Vec::new();
        for kv in &found.kvs {
            let event = read::<DeadLetter>(kv)?.event;
            let event = Event::from_json(event.get().as_bytes());
            if event.is_ok_and(|event| types.contain(event.kind().as_bytes())) {
                ops.push(Op::Delete(DeleteRange::new(keyspace, KeyRange::Key(kv.key.clone()))));
            }
        }
        // More than one transaction takes are decided about by hand.
        ops.truncate(LETTERS_MAX);
        Ok(ops)
    }

    /// The last position whose event is older than `at_ms`, by halving.
    async fn before(
        &self,
        keyspace: KeyspaceId,
        last: Position,
        at_ms: u64,
    ) -> Result<Position, StoreError> {
        let (mut before, mut after) = (0, last.get() + 1);
        while after - before > 1 {
            let middle = before + (after - before) / 2;
            let pick = RecordSelector::After(Position::new(middle - 1));
            let request =
                RecordsRequest { keyspace, selector: pick, bytes_max: 1, wait: Duration::ZERO };
            let found = match self.store.records(request, Consistency::Linearizable).await {
                Err(StoreError::Rejected(Refused::RecordsDropped { oldest })) => {
                    before = before.max((oldest.get() - 1).min(after - 1));
                    continue;
                }
                found => found?,
            };
            let is_older = found
                .records
                .first()
                .is_some_and(|record| record.time.as_nanos() / 1_000_000 < at_ms);
            if is_older { before = middle } else { after = middle }
        }
        Ok(Position::new(before))
    }
}

/// How many events are tried, or wait for such ones.
fn count_tried(checkpoint: &Checkpoint) -> u64 {
    let open = checkpoint.open.values().filter(|open| !open.is_held);
    open.count() as u64 + checkpoint.backlogs.values().map(|behind| behind.count).sum::<u64>()
}

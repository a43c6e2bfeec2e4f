//! Counts the events that a subscription has not delivered, reading a bounded number of bytes.

use std::fmt;
use std::time::Duration;

use synod_delivery::Checkpoint;
use synod_keyspace::Error as Refused;
use synod_spec::Subscription;
use synod_store::{
    Consistency, Error, KeyspaceId, Position, RecordSelector, RecordsRequest, Revision,
    StoredRecord,
};

use crate::courier::LineStatus;
use crate::key::{attribute, key_of};
use crate::types::Types;
use crate::{Event, SubscriptionError, Subscriptions};

/// Counting stops after this many events or pages.
const COUNT_MAX: u64 = 1000;
const PAGES_MAX: usize = 40;
const PAGE_BYTES: usize = 256 << 10;

const END: Position = Position::new(u64::MAX);

/// Events that a subscription has yet to deliver.
#[derive(Default)]
pub(crate) struct Waiting {
    pub(crate) count: u64,
    /// The position of the first event, or the first unread position if none was found.
    pub(super) from: Position,
    /// Whether counting stopped early, so that `count` is a lower bound.
    is_partial: bool,
}

impl Waiting {
    fn non_empty(self) -> Option<Self> {
        (self.count > 0 || self.is_partial).then_some(self)
    }
}

impl Subscriptions {
    /// Returns the undelivered events of a subscription that has started.
    pub(super) async fn waiting(
        &self,
        live: &[LineStatus],
        keyspace: KeyspaceId,
        spec: &Subscription,
    ) -> Result<Option<Waiting>, SubscriptionError> {
        let Some(checkpoint) = self.latest_checkpoint(live, keyspace, &spec.name).await? else {
            return Ok(None);
        };
        Ok(self.unfinished(keyspace, &checkpoint, &Types::new(&spec.on)).await?)
    }

    /// Returns the events that a checkpoint leaves open, and the later events of these types.
    pub(super) async fn unfinished(
        &self,
        keyspace: KeyspaceId,
        checkpoint: &Checkpoint,
        types: &Types,
    ) -> Result<Option<Waiting>, Error> {
        let Checkpoint { done, open, backlogs: behind, .. } = checkpoint;
        let count = open.len() as u64 + behind.values().map(|one| one.count).sum::<u64>();
        let is_wanted = |one: &StoredRecord| types.contain(&one.record.kind);
        let more = self.count_matching(keyspace, *done, END, is_wanted).await?;
        let from = if count > 0 { checkpoint.position().next() } else { more.from };
        Ok(Waiting { count: count + more.count, from, ..more }.non_empty())
    }

    /// Returns the undelivered events that match the `on` of `old` but not that of `new`.
    pub(super) async fn excluded(
        &self,
        live: &[LineStatus],
        keyspace: KeyspaceId,
        old: &Subscription,
        new: &Subscription,
    ) -> Result<Option<Waiting>, SubscriptionError> {
        let (old_types, new_types) = (Types::new(&old.on), Types::new(&new.on));
        if old.on.iter().all(|pattern| new_types.contain(pattern.as_bytes())) {
            return Ok(None);
        }
        let Some(checkpoint) = self.latest_checkpoint(live, keyspace, &old.name).await? else {
            return Ok(None);
        };
        let attribute = attribute(&checkpoint, old);
        let is_excluded = |one: &StoredRecord| {
            let key = || {
                let attribute = attribute.as_ref()?;
                Some(key_of(&Event::from_record(one).ok()?, attribute))
            };
            old_types.contain(&one.record.kind)
                && !new_types.contain(&one.record.kind)
                // An open event is delivered whatever its type.
                && !checkpoint.open.contains_key(&one.position)
                && !checkpoint.is_finished(one.position, key().as_ref())
        };
        let behind = checkpoint.backlogs.values().map(|one| one.from.get().saturating_sub(1));
        let after = Position::new(behind.fold(checkpoint.done.get(), u64::min));
        Ok(self.count_matching(keyspace, after, END, is_excluded).await?.non_empty())
    }

    /// The events after a position and up to another that a subscription is about. Not all of very many are counted.
    pub(crate) async fn wanted(
        &self,
        keyspace: KeyspaceId,
        spec: &Subscription,
        after: Position,
        to: Position,
    ) -> Result<Waiting, Error> {
        let types = Types::new(&spec.on);
        self.count_matching(keyspace, after, to, |one| types.contain(&one.record.kind)).await
    }

    async fn latest_checkpoint(
        &self,
        live: &[LineStatus],
        keyspace: KeyspaceId,
        name: &str,
    ) -> Result<Option<Checkpoint>, SubscriptionError> {
        if let Some(line) = live.iter().find(|line| line.name == name) {
            return Ok(Some(line.checkpoint.clone()));
        }
        let (version, checkpoint) = self.stored(keyspace, name).await?;
        Ok((version != Revision::ZERO).then_some(checkpoint))
    }

    async fn count_matching(
        &self,
        keyspace: KeyspaceId,
        mut after: Position,
        to: Position,
        matches: impl Fn(&StoredRecord) -> bool,
    ) -> Result<Waiting, Error> {
        let (mut count, mut first, mut pages) = (0, None, 0);
        while after < to {
            if pages == PAGES_MAX || count >= COUNT_MAX {
                return Ok(Waiting {
                    count,
                    from: first.unwrap_or(after.next()),
                    is_partial: true,
                });
            }
            pages += 1;
            let (pick, wait) = (RecordSelector::After(after), Duration::ZERO);
            let request = RecordsRequest { keyspace, selector: pick, bytes_max: PAGE_BYTES, wait };
            let found = match self.store.records(request, Consistency::Linearizable).await {
                Err(Error::Rejected(Refused::RecordsDropped { oldest })) => {
                    after = Position::new(oldest.get() - 1);
                    continue;
                }
                found => found?,
            };
            if found.records.is_empty() {
                break;
            }
            for record in found.records.iter().filter(|one| one.position <= to && matches(one)) {
                first.get_or_insert(record.position);
                count += 1;
            }
            after = found.next;
        }
        Ok(Waiting { count, from: first.unwrap_or_default(), is_partial: false })
    }
}

impl fmt::Display for Waiting {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { count, from, is_partial } = *self;
        match (count, is_partial) {
            (0, _) => write!(f, "an unknown number of events from position {from} on"),
            (1, false) => write!(f, "the event at position {from}"),
            (_, false) => write!(f, "{count} events, the first one at position {from}"),
            (_, true) => write!(f, "{count} or more events, the first one at position {from}"),
        }
    }
}

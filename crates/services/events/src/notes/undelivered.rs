//! Counts the events that a subscription has not delivered, reading a bounded number of bytes.

use std::fmt;
use std::time::Duration;

use synod_delivery::Checkpoint;
use synod_keyspace::Error as KeyspaceError;
use synod_spec::Subscription;
use synod_store::{
    Consistency, Error, KeyspaceId, Position, RecordSelector, RecordsRequest, Revision,
    StoredRecord,
};

use crate::dispatcher::LiveStatus;
use crate::ordering_key::{event_key, key_attribute};
use crate::type_filter::TypeFilter;
use crate::{CloudEvent, SubscriptionError, Subscriptions};

/// Counting stops after this many events or pages.
const COUNT_MAX: u64 = 1000;
const PAGES_MAX: usize = 40;
const PAGE_BYTES: usize = 256 << 10;

const END: Position = Position::new(u64::MAX);

/// Events that a subscription has yet to deliver.
#[derive(Default)]
pub(crate) struct UndeliveredEvents {
    pub(crate) count: u64,
    /// The position of the first event, or the first unread position if none was found.
    pub(super) from: Position,
    /// Whether counting stopped early, so that `count` is a lower bound.
    is_partial: bool,
}

impl UndeliveredEvents {
    fn non_empty(self) -> Option<Self> {
        (self.count > 0 || self.is_partial).then_some(self)
    }
}

impl Subscriptions {
    /// Returns the undelivered events of a subscription that has started.
    pub(super) async fn find_undelivered(
        &self,
        live: &[LiveStatus],
        keyspace: KeyspaceId,
        spec: &Subscription,
    ) -> Result<Option<UndeliveredEvents>, SubscriptionError> {
        let Some(checkpoint) = self.latest_checkpoint(live, keyspace, &spec.name).await? else {
            return Ok(None);
        };
        Ok(self
            .find_undelivered_from_checkpoint(keyspace, &checkpoint, &TypeFilter::new(&spec.on))
            .await?)
    }

    /// Returns the events that a checkpoint leaves open, and the later events of these types.
    pub(super) async fn find_undelivered_from_checkpoint(
        &self,
        keyspace: KeyspaceId,
        checkpoint: &Checkpoint,
        types: &TypeFilter,
    ) -> Result<Option<UndeliveredEvents>, Error> {
        let Checkpoint { done, open, backlogs, .. } = checkpoint;
        let count = open.len() as u64 + backlogs.values().map(|entry| entry.count).sum::<u64>();
        let matches_type = |entry: &StoredRecord| types.matches(&entry.record.kind);
        let more = self.count_matching(keyspace, *done, END, matches_type).await?;
        let from = if count > 0 { checkpoint.position().next() } else { more.from };
        Ok(UndeliveredEvents { count: count + more.count, from, ..more }.non_empty())
    }

    /// Returns the undelivered events that match the `on` of `old` but not that of `new`.
    pub(super) async fn find_newly_excluded(
        &self,
        live: &[LiveStatus],
        keyspace: KeyspaceId,
        old: &Subscription,
        new: &Subscription,
    ) -> Result<Option<UndeliveredEvents>, SubscriptionError> {
        let (old_types, new_types) = (TypeFilter::new(&old.on), TypeFilter::new(&new.on));
        if old.on.iter().all(|pattern| new_types.matches(pattern.as_bytes())) {
            return Ok(None);
        }
        let Some(checkpoint) = self.latest_checkpoint(live, keyspace, &old.name).await? else {
            return Ok(None);
        };
        let attribute = key_attribute(&checkpoint, old);
        let is_excluded = |entry: &StoredRecord| {
            let key = || {
                let attribute = attribute.as_ref()?;
                Some(event_key(&CloudEvent::from_record(entry).ok()?, attribute))
            };
            old_types.matches(&entry.record.kind)
                && !new_types.matches(&entry.record.kind)
                // An open event is delivered whatever its type.
                && !checkpoint.open.contains_key(&entry.position)
                && !checkpoint.is_finished(entry.position, key().as_ref())
        };
        let backlogs = checkpoint.backlogs.values().map(|entry| entry.from.get().saturating_sub(1));
        let after = Position::new(backlogs.fold(checkpoint.done.get(), u64::min));
        Ok(self.count_matching(keyspace, after, END, is_excluded).await?.non_empty())
    }

    /// Counts the events in `(after, to]` that match the subscription. A large count is a lower
    /// bound.
    pub(crate) async fn count_subscribed(
        &self,
        keyspace: KeyspaceId,
        spec: &Subscription,
        after: Position,
        to: Position,
    ) -> Result<UndeliveredEvents, Error> {
        let types = TypeFilter::new(&spec.on);
        self.count_matching(keyspace, after, to, |entry| types.matches(&entry.record.kind)).await
    }

    async fn latest_checkpoint(
        &self,
        live: &[LiveStatus],
        keyspace: KeyspaceId,
        name: &str,
    ) -> Result<Option<Checkpoint>, SubscriptionError> {
        if let Some(status) = live.iter().find(|status| status.name == name) {
            return Ok(Some(status.checkpoint.clone()));
        }
        let (version, checkpoint) = self.load_checkpoint(keyspace, name).await?;
        Ok((version != Revision::ZERO).then_some(checkpoint))
    }

    async fn count_matching(
        &self,
        keyspace: KeyspaceId,
        mut after: Position,
        to: Position,
        matches: impl Fn(&StoredRecord) -> bool,
    ) -> Result<UndeliveredEvents, Error> {
        let (mut count, mut first, mut pages) = (0, None, 0);
        while after < to {
            if pages == PAGES_MAX || count >= COUNT_MAX {
                return Ok(UndeliveredEvents {
                    count,
                    from: first.unwrap_or(after.next()),
                    is_partial: true,
                });
            }
            pages += 1;
            let (selector, wait) = (RecordSelector::After(after), Duration::ZERO);
            let request = RecordsRequest { keyspace, selector, bytes_max: PAGE_BYTES, wait };
            let page = match self.store.records(request, Consistency::Linearizable).await {
                Err(Error::Rejected(KeyspaceError::RecordsDropped { oldest })) => {
                    after = Position::new(oldest.get() - 1);
                    continue;
                }
                page => page?,
            };
            if page.records.is_empty() {
                break;
            }
            for record in page.records.iter().filter(|entry| entry.position <= to && matches(entry))
            {
                first.get_or_insert(record.position);
                count += 1;
            }
            after = page.next;
        }
        Ok(UndeliveredEvents { count, from: first.unwrap_or_default(), is_partial: false })
    }
}

impl fmt::Display for UndeliveredEvents {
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

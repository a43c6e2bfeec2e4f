//! Copies failing and in-flight events that retention (`[events]`) may remove before they are
//! delivered.

use std::sync::Arc;

use synod_delivery::Checkpoint;
use synod_spec::{Retention, Subscription};
use synod_store::{Error, KeyspaceId, Op, Position, Put, Store};

use super::context::DispatchContext;
use crate::event_cache::{CachedEvent, fetch_event};
use crate::rebuild_subscription::is_rebuild;
use crate::storage::{DeadLetter, copy_key};

/// The limits of one write. The byte limit is approximate.
const BATCH_EVENTS_MAX: usize = 50;
const BATCH_BYTES_MAX: usize = 1 << 20;

/// The event copies for one write.
#[derive(Default)]
pub(super) struct CopyBatch {
    events: Vec<(Position, Option<Arc<CachedEvent>>)>,
    /// More events need a copy than fit into this batch.
    pub(super) has_more: bool,
}

impl CopyBatch {
    /// Collects the open events of `checkpoint` that need a copy.
    pub(super) fn for_checkpoint(
        now_ms: u64,
        checkpoint: &Checkpoint,
        spec: &Subscription,
        context: &DispatchContext,
    ) -> Self {
        // A rebuild needs no copies: if it misses an event, it has to start over.
        if context.retention == Retention::default() || is_rebuild(&spec.name) {
            return Self::default();
        }
        let give_up_ms = u64::try_from(spec.give_up.as_millis()).unwrap_or(u64::MAX);
        let deadline_ms = now_ms.saturating_add(give_up_ms);
        let attempted = checkpoint.open.iter().filter(|(position, open)| {
            let is_attempted = open.first_failure_ms.is_some() || open.lease.is_some();
            is_attempted && !open.is_held && !checkpoint.copies.contains(position)
        });
        let candidates = attempted.map(|(position, _)| (*position, context.cache.get(*position)));
        let mut candidates = candidates.filter(|(_, cached)| {
            let at_ms = cached.as_ref().map(|cached| cached.record.time.as_nanos() / 1_000_000);
            may_be_removed(context.retention, at_ms, deadline_ms)
        });
        let mut fits = batch_limiter();
        let mut copies = Self::default();
        copies.has_more = candidates.any(|(position, cached)| {
            let is_included = fits(cached.as_deref());
            if is_included {
                copies.events.push((position, cached));
            }
            !is_included
        });
        copies
    }

    pub(super) fn is_empty(&self) -> bool {
        self.events.is_empty()
    }

    /// Returns the operations that write the copies, and records the copies in `checkpoint`.
    pub(super) async fn into_ops(
        self,
        store: &dyn Store,
        keyspace: KeyspaceId,
        name: &str,
        checkpoint: &mut Checkpoint,
    ) -> Result<Vec<Op>, Error> {
        let mut puts = Vec::new();
        for (position, cached) in self.events {
            let cached = match cached {
                None => fetch_event(store, keyspace, position).await?,
                cached => cached,
            };
            // Record the position even if the event is already gone, so that it is not fetched
            // again.
            checkpoint.copies.insert(position);
            if let Some(cached) = cached {
                let event = DeadLetter::event_json(&cached.record).get().as_bytes().to_vec();
                puts.push(Op::Put(Put::new(keyspace, copy_key(name, position), event)));
            }
        }
        Ok(puts)
    }
}

/// Returns whether retention may remove an event appended at `at_ms` before `deadline_ms`.
fn may_be_removed(retention: Retention, at_ms: Option<u64>, deadline_ms: u64) -> bool {
    let Retention { age, bytes, count } = retention;
    let (Some(age), None, None, Some(at_ms)) = (age, bytes, count, at_ms) else { return true };
    u128::from(at_ms) + age.as_millis() < u128::from(deadline_ms)
}

/// Returns a predicate that accepts successive events as long as they fit into one write.
pub(super) fn batch_limiter() -> impl FnMut(Option<&CachedEvent>) -> bool {
    let (mut count, mut bytes) = (0, 0);
    move |cached| {
        count += 1;
        // An uncached event has an unknown size, so it is written alone.
        bytes += cached.map_or(BATCH_BYTES_MAX, |cached| cached.record.record.body.len());
        count == 1 || count <= BATCH_EVENTS_MAX && bytes <= BATCH_BYTES_MAX
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn needs_no_copy_if_retention_outlasts_retries() {
        let age = Some(Duration::from_secs(60));
        let by_age = Retention { age, ..Retention::default() };
        let check = |retention, at_ms| may_be_removed(retention, at_ms, 100_000);
        assert_eq!([39_999, 40_000].map(|at_ms| check(by_age, Some(at_ms))), [true, false]);
        assert!(check(by_age, None), "the event's age is unknown");
        assert!(check(Retention { count: Some(9), ..by_age }, Some(99_999)));
    }
}

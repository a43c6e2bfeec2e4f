//! Following: every change that the source has made since the copy is repeated, in its order.
//!
//! All of the source's keys are watched, also when only some are to move: each of its revisions has a
//! change, so the newest one that was seen tells how far the target is behind. Where the user may read only
//! what moves, a copy of what differs brings the target up to a revision.

use std::collections::BTreeMap;
use std::mem::take;
use std::sync::Arc;
use std::time::Duration;

use synod_store::{
    Bytes, Error, Event, EventKind, KeyRange, Revision, SYNOD, Store, Watch, WatchBatch,
    WatchRequest,
};
use tokio::time::{Instant, sleep_until, timeout};

use crate::Migration;
use crate::client::{MigrationError, with_retries};
use crate::copy::is_lock_key;
use crate::write::{KeyChange, OPS_MAX};

/// How often the leases are compared and the lag is looked at.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// How long a further batch is waited for, and how many events are repeated together.
const COALESCE_TIMEOUT: Duration = Duration::from_millis(2);
const COALESCE_EVENTS_MAX: usize = 10_000;

/// What the source changes.
struct SourceWatch {
    watch: Watch,
    /// Whether only those of the keys that move are seen.
    is_partial: bool,
}

impl Migration<'_> {
    /// Repeats what the source changed after revision `at`, as long as the operator wants.
    pub(crate) async fn follow(&self, start: Revision) -> Result<(), MigrationError> {
        let mut source_watch = self.watch_source(start).await?;
        self.synced_revision.set(Some(start));
        self.sync_to_newest(&mut source_watch).await?;
        if self.options.follow && !self.cut_over.is_requested.get() {
            self.cut_over.is_possible.set(true);
            self.progress.print(&format!(
                "{} is in step; to cut over, end what writes to {} and press Ctrl-C here: what is on \
                 its way still comes over",
                self.target, self.source
            ));
            self.catch_up(&mut source_watch, None).await?;
        }
        // What comes with a new lease needs it, and what ended with an old one is on its way.
        for _ in 0..2 {
            self.leases.sync(&self.lock).await?;
            self.sync_to_newest(&mut source_watch).await?;
        }
        self.leases.renew_all().await?;
        let newest = self.source.revision().await?;
        self.progress.finish(self.synced_revision.get().unwrap_or(start), self.lag(newest));
        Ok(())
    }

    /// What the source changes after revision `at`.
    async fn watch_source(&self, start: Revision) -> Result<SourceWatch, MigrationError> {
        let watch = async |range: KeyRange| {
            let request = WatchRequest { keyspace: SYNOD, range, from: Some(start.next()) };
            with_retries(async || self.source.store.watch(request.clone()).await).await
        };
        match watch(KeyRange::From("\0".into())).await {
            Err(Error::Denied { .. }) => {
                Ok(SourceWatch { watch: watch(self.keys.clone()).await?, is_partial: true })
            }
            all => Ok(SourceWatch { watch: all?, is_partial: false }),
        }
    }

    /// Sees to it that everything is here that the source has now.
    async fn sync_to_newest(&self, source_watch: &mut SourceWatch) -> Result<(), MigrationError> {
        let newest = self.source.revision().await?;
        if !source_watch.is_partial {
            return self.catch_up(source_watch, Some(newest)).await;
        }
        if self.synced_revision.get() < Some(newest) {
            self.copy(newest).await?;
            // What the old watch still has is older than the copy.
            *source_watch = self.watch_source(newest).await?;
            self.synced_revision.set(Some(newest));
        }
        Ok(())
    }

    /// Repeats changes up to the revision `goal`, or until the cut-over.
    async fn catch_up(
        &self,
        source_watch: &mut SourceWatch,
        goal: Option<Revision>,
    ) -> Result<(), MigrationError> {
        let SourceWatch { watch, is_partial } = source_watch;
        let mut unreachable = self.unreachable_since.subscribe();
        let mut next_poll = Instant::now() + POLL_INTERVAL;
        while goal.is_none_or(|goal| self.synced_revision.get() < Some(goal)) {
            tokio::select! {
                biased;
                () = self.cut_over.requested.notified(), if goal.is_none() => return Ok(()),
                () = sleep_until(next_poll), if goal.is_none() => {
                    let started = Instant::now();
                    tokio::select! {
                        biased;
                        // A source that is away is waited for, however long that takes.
                        _ = unreachable.wait_for(Option::is_some) => {}
                        result = self.poll_source(*is_partial) => result?,
                    }
                    // Over a slow link a look takes long. Changes get as much time.
                    next_poll = Instant::now() + started.elapsed().max(POLL_INTERVAL);
                }
                batch = watch.next() => {
                    let WatchBatch { events, revision } = coalesce(batch?, watch).await?;
                    self.replay(&events).await?;
                    self.synced_revision.set(Some(revision));
                }
            }
        }
        Ok(())
    }

    /// Compares the leases, and sees how far the target is behind, if that can be told.
    async fn poll_source(&self, is_partial: bool) -> Result<(), MigrationError> {
        self.leases.sync(&self.lock).await?;
        if !is_partial {
            let newest = self.source.revision().await?;
            self.progress.set_lag(self.lag(newest));
        }
        Ok(())
    }

    /// How many of the source's revisions are not here yet.
    fn lag(&self, newest: Revision) -> u64 {
        newest.get().saturating_sub(self.synced_revision.get().map_or(0, Revision::get))
    }

    /// Makes these changes. What changed at once does so here, as far as a transaction holds it.
    async fn replay(&self, events: &[Arc<Event>]) -> Result<(), MigrationError> {
        let selected = events.iter().filter(|event| self.keys.contains(&event.kv.key));
        let selected: Vec<&Arc<Event>> = selected.collect();
        let mut changes: Vec<KeyChange> = selected.iter().map(|event| to_change(event)).collect();
        // All at once, because each is asked for at the source.
        self.copy_leases(&mut changes).await?;
        let mut changes = changes.into_iter();
        let mut pending: BTreeMap<Bytes, KeyChange> = BTreeMap::new();
        for events in selected.chunk_by(|one, next| one.kv.mod_revision == next.kv.mod_revision) {
            // Revisions tell whose turn came first, so each turn has one of its own.
            let is_new = |event: &Event| event.kv.create_revision == event.kv.mod_revision;
            let creates_lock_key =
                events.iter().any(|event| is_new(event) && is_lock_key(&event.kv));
            if creates_lock_key || pending.len() + events.len() > OPS_MAX {
                self.write(take(&mut pending).into_values().collect()).await?;
            }
            let group = changes.by_ref().take(events.len());
            pending.extend(group.map(|change| (change.key().clone(), change)));
            if creates_lock_key {
                self.write(take(&mut pending).into_values().collect()).await?;
            }
        }
        self.write(pending.into_values().collect()).await
    }
}

/// A batch with those that are right behind it: each costs a way to the source and back, if only for its
/// leases.
async fn coalesce(mut batch: WatchBatch, watch: &mut Watch) -> Result<WatchBatch, Error> {
    while batch.events.len() < COALESCE_EVENTS_MAX
        && let Ok(next) = timeout(COALESCE_TIMEOUT, watch.next()).await
    {
        let WatchBatch { events, revision } = next?;
        batch.events.extend(events);
        batch.revision = revision;
    }
    Ok(batch)
}

fn to_change(event: &Event) -> KeyChange {
    match event.kind() {
        EventKind::Delete => KeyChange::Delete(event.kv.key.clone()),
        EventKind::Put => KeyChange::Put((*event.kv).clone()),
    }
}

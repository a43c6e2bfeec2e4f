//! Replays the source's changes after the copy, in order.
//!
//! All source keys are watched, even if only a prefix is migrated. Every revision then produces an
//! event, so the last event shows how far the target lags. If the user may read only the prefix,
//! another differential copy brings the target up to a revision.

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

/// The interval at which leases are synced and the lag is measured.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// The time to wait for a further batch to replay together with the current one.
const COALESCE_TIMEOUT: Duration = Duration::from_millis(2);
const COALESCE_EVENTS_MAX: usize = 10_000;

struct SourceWatch {
    watch: Watch,
    /// Whether the watch covers only the migrated prefix.
    is_partial: bool,
}

impl Migration<'_> {
    /// Replays the changes after `start` until the target is in sync or, with `--follow`, until the
    /// cut-over.
    pub(crate) async fn follow(&self, start: Revision) -> Result<(), MigrationError> {
        let mut source_watch = self.watch_source(start).await?;
        self.synced_revision.set(Some(start));
        self.sync_to_newest(&mut source_watch).await?;
        if self.options.follow && !self.cut_over.is_requested.get() {
            self.cut_over.is_possible.set(true);
            self.progress.print(&format!(
                "{} is in sync; to cut over, stop all writers to {} and press Ctrl-C here. \
                 Changes in flight are still copied",
                self.target, self.source
            ));
            self.catch_up(&mut source_watch, None).await?;
        }
        // Run twice: new keys need their new leases, and the deletions caused by expired leases may
        // still be in flight.
        for _ in 0..2 {
            self.leases.sync(&self.lock).await?;
            self.sync_to_newest(&mut source_watch).await?;
        }
        self.leases.renew_all().await?;
        let newest = self.source.revision().await?;
        self.progress.finish(self.synced_revision.get().unwrap_or(start), self.lag(newest));
        Ok(())
    }

    /// Watches the source for changes after `start`.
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

    /// Brings the target up to the source's current revision.
    async fn sync_to_newest(&self, source_watch: &mut SourceWatch) -> Result<(), MigrationError> {
        let newest = self.source.revision().await?;
        if !source_watch.is_partial {
            return self.catch_up(source_watch, Some(newest)).await;
        }
        if self.synced_revision.get() < Some(newest) {
            self.copy(newest).await?;
            // The old watch's pending events are older than the copy.
            *source_watch = self.watch_source(newest).await?;
            self.synced_revision.set(Some(newest));
        }
        Ok(())
    }

    /// Replays changes up to the revision `goal`, or else until the cut-over.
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
                        // Abandon the poll if the source is unreachable, so that an outage of any
                        // length is tolerated.
                        _ = unreachable.wait_for(Option::is_some) => {}
                        result = self.poll_source(*is_partial) => result?,
                    }
                    // Polling is slow over a slow link, so give the replay at least as much time.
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

    /// Syncs the leases and, unless the watch is partial, updates the lag.
    async fn poll_source(&self, is_partial: bool) -> Result<(), MigrationError> {
        self.leases.sync(&self.lock).await?;
        if !is_partial {
            let newest = self.source.revision().await?;
            self.progress.set_lag(self.lag(newest));
        }
        Ok(())
    }

    /// Returns the number of source revisions that the target lacks.
    fn lag(&self, newest: Revision) -> u64 {
        newest.get().saturating_sub(self.synced_revision.get().map_or(0, Revision::get))
    }

    /// Applies `events` to the target. The changes of one revision stay atomic if they fit into a
    /// transaction.
    async fn replay(&self, events: &[Arc<Event>]) -> Result<(), MigrationError> {
        let selected = events.iter().filter(|event| self.keys.contains(&event.kv.key));
        let selected: Vec<&Arc<Event>> = selected.collect();
        let mut changes: Vec<KeyChange> = selected.iter().map(|event| to_change(event)).collect();
        // Copy all leases together, because each needs a request to the source.
        self.copy_leases(&mut changes).await?;
        let mut changes = changes.into_iter();
        let mut pending: BTreeMap<Bytes, KeyChange> = BTreeMap::new();
        for events in selected.chunk_by(|one, next| one.kv.mod_revision == next.kv.mod_revision) {
            // Lock keys are ordered by create revision, so each needs its own transaction.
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

/// Merges `batch` with the batches that follow immediately, because each replay costs a round trip
/// to the source for its leases.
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

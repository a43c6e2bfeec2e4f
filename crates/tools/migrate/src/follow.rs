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
use crate::copy::is_turn;
use crate::side::{Stop, patiently};
use crate::write::{Change, OPS_MAX};

/// How often the leases are compared and the lag is looked at.
const LOOK: Duration = Duration::from_secs(1);

/// How long a further batch is waited for, and how many events are repeated together.
const GATHER: Duration = Duration::from_millis(2);
const GATHERED_MAX: usize = 10_000;

/// What the source changes.
struct Changes {
    watch: Watch,
    /// Whether only those of the keys that move are seen.
    is_part: bool,
}

impl Migration<'_> {
    /// Repeats what the source changed after revision `at`, as long as the operator wants.
    pub(crate) async fn follow(&self, at: Revision) -> Result<(), Stop> {
        let mut changes = self.changes(at).await?;
        self.here.set(Some(at));
        self.meet(&mut changes).await?;
        if self.options.follow && !self.cut_over.is_wanted.get() {
            self.cut_over.is_possible.set(true);
            self.progress.say(&format!(
                "{} is in step; to cut over, end what writes to {} and press Ctrl-C here: what is on \
                 its way still comes over",
                self.target, self.source
            ));
            self.catch_up(&mut changes, None).await?;
        }
        // What comes with a new lease needs it, and what ended with an old one is on its way.
        for _ in 0..2 {
            self.leases.sync(&self.mark).await?;
            self.meet(&mut changes).await?;
        }
        self.leases.renew_all().await?;
        let newest = self.source.revision().await?;
        self.progress.finish(self.here.get().unwrap_or(at), self.lag(newest));
        Ok(())
    }

    /// What the source changes after revision `at`.
    async fn changes(&self, at: Revision) -> Result<Changes, Stop> {
        let watch = async |range: KeyRange| {
            let request = WatchRequest { keyspace: SYNOD, range, from: Some(at.next()) };
            patiently(async || self.source.store.watch(request.clone()).await).await
        };
        match watch(KeyRange::From("\0".into())).await {
            Err(Error::Denied { .. }) => {
                Ok(Changes { watch: watch(self.keys.clone()).await?, is_part: true })
            }
            all => Ok(Changes { watch: all?, is_part: false }),
        }
    }

    /// Sees to it that everything is here that the source has now.
    async fn meet(&self, changes: &mut Changes) -> Result<(), Stop> {
        let newest = self.source.revision().await?;
        if !changes.is_part {
            return self.catch_up(changes, Some(newest)).await;
        }
        if self.here.get() < Some(newest) {
            self.copy(newest).await?;
            // What the old watch still has is older than the copy.
            *changes = self.changes(newest).await?;
            self.here.set(Some(newest));
        }
        Ok(())
    }

    /// Repeats changes up to the revision `goal`, or until the cut-over.
    async fn catch_up(&self, changes: &mut Changes, goal: Option<Revision>) -> Result<(), Stop> {
        let Changes { watch, is_part } = changes;
        let mut silence = self.silent_since.subscribe();
        let mut next_look = Instant::now() + LOOK;
        while goal.is_none_or(|goal| self.here.get() < Some(goal)) {
            tokio::select! {
                biased;
                () = self.cut_over.wanted.notified(), if goal.is_none() => return Ok(()),
                () = sleep_until(next_look), if goal.is_none() => {
                    let begun = Instant::now();
                    tokio::select! {
                        biased;
                        // A source that is away is waited for, however long that takes.
                        _ = silence.wait_for(Option::is_some) => {}
                        looked = self.look(*is_part) => looked?,
                    }
                    // Over a slow link a look takes long. Changes get as much time.
                    next_look = Instant::now() + begun.elapsed().max(LOOK);
                }
                batch = watch.next() => {
                    let WatchBatch { events, revision } = gather(batch?, watch).await?;
                    self.repeat(&events).await?;
                    self.here.set(Some(revision));
                }
            }
        }
        Ok(())
    }

    /// Compares the leases, and sees how far the target is behind, if that can be told.
    async fn look(&self, is_part: bool) -> Result<(), Stop> {
        self.leases.sync(&self.mark).await?;
        if !is_part {
            let newest = self.source.revision().await?;
            self.progress.lags(self.lag(newest));
        }
        Ok(())
    }

    /// How many of the source's revisions are not here yet.
    fn lag(&self, newest: Revision) -> u64 {
        newest.get().saturating_sub(self.here.get().map_or(0, Revision::get))
    }

    /// Makes these changes. What changed at once does so here, as far as a transaction holds it.
    async fn repeat(&self, events: &[Arc<Event>]) -> Result<(), Stop> {
        let wanted = events.iter().filter(|event| self.keys.contains(&event.kv.key));
        let wanted: Vec<&Arc<Event>> = wanted.collect();
        let mut changes: Vec<Change> = wanted.iter().map(|event| change(event)).collect();
        // All at once, because each is asked for at the source.
        self.bring_leases(&mut changes).await?;
        let mut changes = changes.into_iter();
        let mut waiting: BTreeMap<Bytes, Change> = BTreeMap::new();
        for events in wanted.chunk_by(|one, next| one.kv.mod_revision == next.kv.mod_revision) {
            // Revisions tell whose turn came first, so each turn has one of its own.
            let is_new = |event: &Event| event.kv.create_revision == event.kv.mod_revision;
            let takes_turn = events.iter().any(|event| is_new(event) && is_turn(&event.kv));
            if takes_turn || waiting.len() + events.len() > OPS_MAX {
                self.write(take(&mut waiting).into_values().collect()).await?;
            }
            let now = changes.by_ref().take(events.len());
            waiting.extend(now.map(|change| (change.key().clone(), change)));
            if takes_turn {
                self.write(take(&mut waiting).into_values().collect()).await?;
            }
        }
        self.write(waiting.into_values().collect()).await
    }
}

/// A batch with those that are right behind it: each costs a way to the source and back, if only for its
/// leases.
async fn gather(mut batch: WatchBatch, watch: &mut Watch) -> Result<WatchBatch, Error> {
    while batch.events.len() < GATHERED_MAX
        && let Ok(next) = timeout(GATHER, watch.next()).await
    {
        let WatchBatch { events, revision } = next?;
        batch.events.extend(events);
        batch.revision = revision;
    }
    Ok(batch)
}

fn change(event: &Event) -> Change {
    match event.kind() {
        EventKind::Delete => Change::Delete(event.kv.key.clone()),
        EventKind::Put => Change::Put((*event.kv).clone()),
    }
}
